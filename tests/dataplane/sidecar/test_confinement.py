"""The restrictions on a sidecar process that has confined itself."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT

PROGRAM = """
import os, sys
from blixard.dataplane.sidecar.confinement import confine
inside, outside = sys.argv[1:]
status = open("/proc/self/status")
has_landlock = confine(inside)
os.mkdir(f"{inside}/a")
open(f"{inside}/one", "w").write("x")
os.rename(f"{inside}/one", f"{inside}/a/two")
os.truncate(f"{inside}/a/two", 0)
import colorsys  # modules are still found
def refused(action):
    try:
        action()
    except OSError as error:
        return type(error).__name__
    return "done"
print(has_landlock, status.read().split("CapEff:")[1].split()[0])
print(refused(lambda: os.chown(inside, 1, 1)))
print(refused(lambda: open(f"{outside}/secret").read()), refused(lambda: os.mkdir(f"{outside}/b")))
"""


def test_confined_process_has_no_capabilities_and_accesses_only_its_directory(
    tmp_path: Path,
) -> None:
    if os.geteuid() != 0:
        pytest.skip("dropping capabilities requires root")
    inside, outside = tmp_path / "inside", tmp_path / "outside"
    for directory in (inside, outside):
        directory.mkdir()
    (outside / "secret").write_text("key")
    result = subprocess.run(
        [sys.executable, "-c", PROGRAM, inside, outside],
        env={"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )
    has_landlock, capabilities, owner, *files = result.stdout.split()
    assert int(capabilities, 16) == 0
    assert owner == "PermissionError"
    if has_landlock == "False":
        pytest.skip("Landlock is not available")
    assert files == ["PermissionError", "PermissionError"]
