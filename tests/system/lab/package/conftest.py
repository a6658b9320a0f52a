"""Builds this checkout and the last release once for all tests of this directory."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.version import RELEASES


def build_release(source: Path, directory: Path) -> Path:
    """Build the release of a source tree with fast compression, and return `directory`."""
    fast = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
    subprocess.run([source / "scripts/build-release", directory], env=os.environ | fast, check=True)
    return directory


@pytest.fixture(scope="session")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory that RELEASE_DIRECTORY names, or else a new build."""
    if existing := os.environ.get("RELEASE_DIRECTORY"):
        return Path(existing).resolve()
    return build_release(ROOT, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="session")
def last_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory that LAST_RELEASE_DIRECTORY names, or else a new build of the last release."""
    if existing := os.environ.get("LAST_RELEASE_DIRECTORY"):
        return Path(existing).resolve()
    directory = tmp_path_factory.mktemp("last-release")
    source = extract_version(RELEASES[-1].commit, directory / "source", ".")
    return build_release(source, directory / "release")


@pytest.fixture(scope="session")
def package(release: Path) -> Path:
    (found,) = release.glob("blixard_*_amd64.deb")
    return found
