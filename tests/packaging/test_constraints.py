"""constraints/: the versions that scripts/setup installs are those that the tests run with."""

from __future__ import annotations

import re
import sys
from importlib.metadata import distributions

import pytest

from tests.support.programs.daemon import ROOT

FILE = ROOT / "constraints" / f"python{sys.version_info[0]}.{sys.version_info[1]}.txt"
UNPINNED = {"blixard", "libvirt-python", "pip", "setuptools"}
"""Not pinned: the project, libvirt-python (which follows the host), and the venv's own tools."""


def canonical(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


@pytest.mark.skipif(not FILE.exists(), reason="no versions were tested with this Python yet")
def test_every_installed_package_has_its_tested_version() -> None:
    lines = [line.partition("==") for line in FILE.read_text().splitlines()]
    tested = {canonical(name): version for name, _, version in lines}
    installed = {
        canonical(distribution.metadata["Name"]): distribution.version
        for distribution in distributions()
    }
    found = {name: version for name, version in installed.items() if name not in UNPINNED}
    assert found == tested, "after a change of dependencies run scripts/lock"
