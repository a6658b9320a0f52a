"""The web UI's libraries in each way of building and installing Blixard."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import zipfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[2]
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
TIMEOUT_SECONDS = 400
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


def run(*command: str | Path, **options: Any) -> None:
    """Run a command, and kill all its processes if the test is interrupted or times out."""
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            status = process.wait(TIMEOUT_SECONDS)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if status != 0:
        raise subprocess.CalledProcessError(status, command)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A new repository with the files of the last commit, and so without the libraries.

    It must not be a shallow clone. pip makes a partial clone, and git then fetches the missing
    objects from a shallow source in an endless recursion that starts thousands of processes.
    """
    clone, archive = tmp_path / "clone", tmp_path / "files.tar"
    clone.mkdir()
    run("git", "archive", "--output", archive, "HEAD", cwd=ROOT)
    run("tar", "-xf", archive, cwd=clone)
    author = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
    for arguments in (("init", "-q"), ("add", "-A"), (*author, "commit", "-qm", "files")):
        run("git", *arguments, cwd=clone)
    return clone


@pytest.fixture
def without_node(tmp_path: Path) -> dict[str, str]:
    """An environment whose path has neither Node.js nor npm."""
    (tmp_path / "bin").mkdir()
    for program in ("git", "sh", "uname"):
        (tmp_path / "bin" / program).symlink_to(str(shutil.which(program)))
    changes = {"PATH": str(tmp_path / "bin"), "BLIXARD_WEB_LIBRARIES": "", "GIT_NO_LAZY_FETCH": "1"}
    return {**os.environ, **changes}


@pytest.fixture
def failing_npm(tmp_path: Path, without_node: dict[str, str]) -> dict[str, str]:
    npm = tmp_path / "bin/npm"
    npm.write_text("#!/bin/sh\necho 'npm error network is unreachable' >&2\nexit 1\n")
    npm.chmod(0o755)
    return without_node


def wheel_files(source: Path, environment: dict[str, str]) -> set[str]:
    wheels = source.parent / "wheels"
    run(*PIP, "wheel", "--no-deps", "-w", wheels, source, env=environment)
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
    run(*command, env=without_node)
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
    run(*PIP, "install", "-q", "--target", backend, "hatchling")
    build = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path / "sdist"]
    run(*build, cwd=clone, env={**os.environ, "PYTHONPATH": str(backend)})
    (sdist,) = (tmp_path / "sdist").iterdir()
    with tarfile.open(sdist) as archive:
        assert not [name for name in archive.getnames() if "node_modules" in name]
    assert wheel_files(sdist, failing_npm) >= EXPECTED


@pytest.mark.long
def test_editable_install_puts_the_libraries_where_git_ignores_them(
    tmp_path: Path, clone: Path
) -> None:
    command = [*PIP, "install", "--no-deps", "--target", tmp_path / "site", "--editable", clone]
    run(*command)
    assert all((clone / name).is_file() for name in EXPECTED)
    assert not subprocess.check_output(["git", "status", "--porcelain"], cwd=clone)
