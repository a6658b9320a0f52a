"""The web UI's libraries in each way of building and installing Blixard."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
EXPECTED = {
    "blixard/web/index.html",
    "blixard/web/vendor/libraries.json",
    "blixard/web/vendor/preact/dist/preact.mjs",
    "blixard/web/vendor/preact/LICENSE",
    "blixard/web/vendor/@novnc/novnc/core/rfb.js",
    "blixard/web/vendor/@novnc/novnc/docs/LICENSE.MPL-2.0",
}


def test_lock_file_has_hashes_and_names_no_registry() -> None:
    packages = json.loads((ROOT / "scripts/web/package-lock.json").read_text())["packages"]
    declared = json.loads((ROOT / "scripts/web/package.json").read_text())
    project = packages.pop("")
    assert all(project[kind] == declared[kind] for kind in ("dependencies", "devDependencies"))
    assert all("integrity" in entry and "resolved" not in entry for entry in packages.values())
    shipped = {name for name, entry in packages.items() if not entry.get("dev")}
    assert shipped == {f"node_modules/{name}" for name in declared["dependencies"]}


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A fresh clone of the last commit, which has no libraries."""
    subprocess.run(
        ["git", "clone", "-q", "--depth=1", ROOT.as_uri(), tmp_path / "clone"], check=True
    )
    return tmp_path / "clone"


@pytest.fixture
def without_node(tmp_path: Path) -> dict[str, str]:
    """An environment whose path has neither Node.js nor npm."""
    (tmp_path / "bin").mkdir()
    for program in ("git", "sh", "uname"):
        (tmp_path / "bin" / program).symlink_to(str(shutil.which(program)))
    return {**os.environ, "PATH": str(tmp_path / "bin"), "BLIXARD_WEB_LIBRARIES": ""}


@pytest.fixture
def failing_npm(tmp_path: Path, without_node: dict[str, str]) -> dict[str, str]:
    npm = tmp_path / "bin/npm"
    npm.write_text("#!/bin/sh\necho 'npm error network is unreachable' >&2\nexit 1\n")
    npm.chmod(0o755)
    return without_node


def wheel_files(source: Path, environment: dict[str, str]) -> set[str]:
    wheels = source.parent / "wheels"
    subprocess.run([*PIP, "wheel", "--no-deps", "-w", wheels, source], env=environment, check=True)
    with zipfile.ZipFile(next(wheels.iterdir())) as wheel:
        return set(wheel.namelist())


@pytest.mark.long
@pytest.mark.parametrize("source", ["directory", "git URL"])
def test_install_without_node_includes_the_ui(
    tmp_path: Path, clone: Path, without_node: dict[str, str], source: str
) -> None:
    target, requirement = (
        tmp_path / "site",
        clone if source == "directory" else f"git+{clone.as_uri()}",
    )
    command = [*PIP, "install", "--no-deps", "--no-compile", "--target", target, requirement]
    subprocess.run(command, env=without_node, check=True)
    installed = {str(path.relative_to(target)) for path in target.rglob("*")}
    assert installed >= EXPECTED
    assert not [name for name in installed if "node_modules" in name or "nodejs" in name]
    assert not (clone / "blixard/web/vendor").exists()


@pytest.mark.long
def test_failing_npm_breaks_only_a_build_that_requires_the_libraries(
    clone: Path, failing_npm: dict[str, str], capfd: pytest.CaptureFixture[str]
) -> None:
    assert wheel_files(clone, failing_npm) & EXPECTED == {"blixard/web/index.html"}
    with pytest.raises(subprocess.CalledProcessError):
        wheel_files(clone, failing_npm | {"BLIXARD_WEB_LIBRARIES": "require"})
    assert "network is unreachable" in capfd.readouterr().err


@pytest.mark.long
def test_source_distribution_carries_the_libraries(
    tmp_path: Path, clone: Path, failing_npm: dict[str, str]
) -> None:
    backend = tmp_path / "backend"
    subprocess.run([*PIP, "install", "-q", "--target", backend, "hatchling"], check=True)
    build = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path / "sdist"]
    subprocess.run(build, cwd=clone, env={**os.environ, "PYTHONPATH": str(backend)}, check=True)
    (sdist,) = (tmp_path / "sdist").iterdir()
    with tarfile.open(sdist) as archive:
        assert not [name for name in archive.getnames() if "node_modules" in name]
    assert wheel_files(sdist, failing_npm) >= EXPECTED


@pytest.mark.long
def test_editable_install_puts_the_libraries_where_git_ignores_them(
    tmp_path: Path, clone: Path
) -> None:
    command = [*PIP, "install", "--no-deps", "--target", tmp_path / "site", "--editable", clone]
    subprocess.run(command, check=True)
    assert all((clone / name).is_file() for name in EXPECTED)
    assert not subprocess.check_output(["git", "status", "--porcelain"], cwd=clone)
