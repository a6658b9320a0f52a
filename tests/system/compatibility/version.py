"""The versions whose data, commands, client and collection have to go on working."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple


class Release(NamedTuple):
    """A released version."""

    version: str
    commit: str

    @property
    def data(self) -> Path:
        """What a node of that version left; `make_data` creates it."""
        return Path(__file__).with_name(f"data-{self.version}.tar.xz")


V0_5 = Release("0.5.0", "ff1f3ae169678a86f93bd8e85b3544772aa553de")
V0_10 = Release("0.10.0", "3cfcc7683e353ce5e1bf36426630a90d559abd99")
RELEASES = (V0_5, V0_10)
COMMIT = V0_5.commit
ROOT_MARK = "/THE-ROOT"
"""Stands in it for the directory that the node ran in."""
WORK = Path(__file__).with_name("work.py")


def moved(data_dir: Path, old: str, new: str) -> None:
    """Let the fake hypervisor find its files elsewhere; what the node itself keeps has no paths."""
    patterns = ("fake/**/*.json", "vms/*/root.qcow2", "standby/*/disk-*.qcow2")
    for path in (path for pattern in patterns for path in data_dir.glob(pattern)):
        path.write_bytes(path.read_bytes().replace(old.encode(), new.encode()))


def run_with(program: Path, *command: str, **environment: str) -> str:
    """What a Python program prints that runs with another version of the package."""
    done = subprocess.run(
        [sys.executable, *command],
        cwd=program,
        env=os.environ | {"PYTHONPATH": str(program)} | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stderr}"
    return done.stdout


def worked(program: Path, *command: str) -> str:
    """What work.py prints with that version's client."""
    return run_with(program, str(WORK), *command)


def worked_0_10(program: Path, *command: str) -> str:
    """What work_0_10.py prints with that version's client."""
    return run_with(program, str(WORK.with_name("work_0_10.py")), *command)
