"""constraints/: the versions that scripts/setup installs are those that the tests run with."""

from __future__ import annotations

import re
import sys
from importlib.metadata import distributions

import pytest

from tests.support.programs.daemon import ROOT

FILE = ROOT / "constraints" / f"python{sys.version_info[0]}.{sys.version_info[1]}.txt"
FREE = {"blixard", "libvirt-python", "pip", "setuptools"}
"""The project itself, what follows the host's libvirt, and what a new environment comes with."""


def canonical(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


@pytest.mark.skipif(not FILE.exists(), reason="no versions were tested with this Python yet")
def test_every_installed_package_has_its_tested_version() -> None:
    lines = [line.partition("==") for line in FILE.read_text().splitlines()]
    tested = {canonical(name): version for name, _, version in lines}
    installed = {canonical(one.metadata["Name"]): one.version for one in distributions()}
    found = {name: version for name, version in installed.items() if name not in FREE}
    assert found == tested, "after a change of dependencies run scripts/lock"
