"""The released versions whose data, CLI, client and collection must keep working."""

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
        """The archive of a node's data, created by `make_data`."""
        return Path(__file__).with_name(f"data-{self.version}.tar.xz")


V0_5 = Release("0.5.0", "ff1f3ae169678a86f93bd8e85b3544772aa553de")
V0_10 = Release("0.10.0", "3cfcc7683e353ce5e1bf36426630a90d559abd99")
RELEASES = (V0_5, V0_10)
COMMIT = V0_5.commit
ROOT_MARK = "/THE-ROOT"
"""The placeholder in an archive for the directory in which the node ran."""
WORK = Path(__file__).with_name("work.py")


def rewrite_paths(data_dir: Path, old: str, new: str) -> None:
    """Rewrite the absolute paths in the fake hypervisor's files. The node's own data has none."""
    patterns = ("fake/**/*.json", "vms/*/root.qcow2", "standby/*/disk-*.qcow2")
    for path in (path for pattern in patterns for path in data_dir.glob(pattern)):
        path.write_bytes(path.read_bytes().replace(old.encode(), new.encode()))


def run_with(program: Path, *command: str, **environment: str) -> str:
    """Run a Python program with another version of the package, and return its output."""
    result = subprocess.run(
        [sys.executable, *command],
        cwd=program,
        env=os.environ | {"PYTHONPATH": str(program)} | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, f"{command} ended with {result.returncode}:\n{result.stderr}"
    return result.stdout


def run_workload(program: Path, *command: str) -> str:
    """Run work.py with the given version's client, and return its output."""
    return run_with(program, str(WORK), *command)


def run_workload_0_10(program: Path, *command: str) -> str:
    """Run work_0_10.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_10.py")), *command)
