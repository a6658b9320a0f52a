"""The files that scripts/build-release writes."""

from __future__ import annotations

import hashlib
import json
import subprocess
import tarfile
import tomllib
from pathlib import Path

import pytest
from packaging.version import Version

from scripts.release.deb import PYTHONS, debian_version
from tests.docs.test_pages import links
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)]

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


def test_all_files_have_the_version_of_the_project_and_a_checksum(release: Path) -> None:
    checked = subprocess.check_output(["sha256sum", "-c", "SHA256SUMS"], cwd=release, text=True)
    assert {line.removesuffix(": OK") for line in checked.splitlines()} == {
        f"blixard_{debian_version(Version(VERSION))}_amd64.deb",
        f"blixard-{VERSION}-py3-none-any.whl",
        f"blixard-{VERSION}-wheelhouse.tar",
        f"blixard-{VERSION}.cdx.json",
        f"blixard-core-{VERSION}.tar.gz",
    }


def test_sbom_lists_every_wheel_and_no_url(release: Path) -> None:
    text = (release / f"blixard-{VERSION}.cdx.json").read_text()
    components = json.loads(text)["components"]
    with tarfile.open(release / f"blixard-{VERSION}-wheelhouse.tar") as archive:
        shipped = {hashlib.sha256(archive.extractfile(m).read()).hexdigest() for m in archive}
    assert {item["hashes"][0]["content"] for item in components if "hashes" in item} == shipped
    assert {"preact", "paramiko", "cffi"} <= {item["name"] for item in components}
    assert "://" not in text


def test_package_has_the_web_libraries_and_no_trace_of_the_build(
    package: Path, tmp_path: Path
) -> None:
    subprocess.run(["dpkg-deb", "--raw-extract", package, tmp_path / "root"], check=True)
    assert len(list(tmp_path.rglob("blixard/web/vendor/libraries.json"))) == len(PYTHONS)
    assert not list(tmp_path.rglob("direct_url.json"))
    search = ["grep", "-rlF", "-e", f"{ROOT}/.cache", "-e", "/blixard-deb-", tmp_path]
    assert subprocess.run(search, check=False).returncode == 1


def test_package_has_the_manual_with_working_links(package: Path, tmp_path: Path) -> None:
    subprocess.run(["dpkg-deb", "--extract", package, tmp_path], check=True)
    manual = (tmp_path / "usr/share/doc/blixard/docs").resolve()
    pages = [manual / page.relative_to(ROOT / "docs") for page in (ROOT / "docs").rglob("*.md")]
    missing = [file for page in pages for file, _ in links(page) if not file.exists()]
    assert [file for file in missing if not file.is_relative_to(manual.parent / "tests")] == []


def test_lintian_reports_no_error(package: Path) -> None:
    install = ". scripts/lib.sh && install_packages lintian"
    subprocess.run(["bash", "-ec", install], cwd=ROOT, check=True)
    subprocess.run(["lintian", "--fail-on", "error", package], check=True)
