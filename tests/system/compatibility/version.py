"""The releases. The data of each must keep opening, and the programs of the last must work."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tests.support.clusters.etcd import Etcd
from tests.support.programs.daemon import AFTER_IMPORTS
from tests.support.programs.released_versions import extract_version


class Release(NamedTuple):
    """A released version."""

    version: str
    commit: str

    @property
    def data(self) -> Path:
        """The archive of a node's data, created by `make_data`."""
        return Path(__file__).with_name(f"data-{self.version}.tar.xz")

    @property
    def etcd_data(self) -> Path:
        """The archive of a node whose log is in etcd. It exists from version 0.19.0 on."""
        return Path(__file__).with_name(f"data-{self.version}-etcd.tar.xz")

    def is_at_least(self, other: Release) -> bool:
        """Return whether this release is `other` or a later release."""
        return RELEASES.index(self) >= RELEASES.index(other)


V0_5 = Release("0.5.0", "ff1f3ae169678a86f93bd8e85b3544772aa553de")
V0_10 = Release("0.10.0", "3cfcc7683e353ce5e1bf36426630a90d559abd99")
V0_13 = Release("0.13.0", "92ac14e89ea5f0d518fdd68cb6b154f2f953e89c")
V0_16 = Release("0.16.0", "aefa3d6f8402f455be87f595b22a1993e303947a")
V0_17 = Release("0.17.0", "0968f4a2bab519fcc454f63e069f85c0116f39cc")
V0_18 = Release("0.18.0", "bfc91bd36a2d652e05453f03d1671a848c2001d1")
V0_19 = Release("0.19.0", "73b8a5c602b38ec24037d3e609bfbbb7412f9f13")
RELEASES = (V0_5, V0_10, V0_13, V0_16, V0_17, V0_18, V0_19)
LAST_RELEASE = RELEASES[-1]
ETCD_SNAPSHOT = "etcd.db"
"""The name of etcd's snapshot in an archive."""
ROOT_MARK = "/THE-ROOT"
"""The placeholder in an archive for the directory in which the node ran."""
PORTABLE_POOLS = "/proc/self/cwd/pools"
"""The directory of an archive's pools. See `run_in_directory`.

A pool's path is part of the Raft log and of the audit log's hash chain, so it cannot be rewritten.
"""
WORK = Path(__file__).with_name("work.py")


def run_in_directory(directory: Path) -> str:
    """Return a daemon's prelude with which `PORTABLE_POOLS` is below `directory`."""
    return f"{AFTER_IMPORTS}import os; os.chdir({str(directory)!r})"


def etcd_settings(server: Etcd) -> dict[str, str]:
    """Return the settings with which a daemon stores its log in that etcd."""
    return {"consensus.engine": "etcd", "consensus.etcd.endpoints": ",".join(server.endpoints)}


def rewrite_paths(data_dir: Path, old: str, new: str) -> None:
    """Rewrite the absolute paths in the fake hypervisor's files and in the trash's entries."""
    patterns = (
        "fake/**/*.json",
        "vms/*/root.*",
        "trash/*.json",
        "seen-0.18.json",
        "standby/*/disk-*.qcow2",
        "../pools/**/root.qcow2",
    )
    for path in (path for pattern in patterns for path in data_dir.glob(pattern)):
        path.write_bytes(path.read_bytes().replace(old.encode(), new.encode()))


def run_with(program: Path, *command: str, **environment: str) -> str:
    """Run a Python program with another version of the package, and return its output."""
    # Without cached bytecode, every run would compile the extracted version again.
    python = {"PYTHONPATH": str(program), "PYTHONDONTWRITEBYTECODE": ""}
    result = subprocess.run(
        [sys.executable, *command],
        cwd=program,
        env=os.environ | python | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    output = result.stdout + result.stderr
    assert result.returncode == 0, f"{command} ended with {result.returncode}:\n{output}"
    return result.stdout


def extract_daemon(release: Release, directory: Path) -> Path:
    """Extract a release and cache its daemon's bytecode, so that no start compiles it again."""
    program = extract_version(release.commit, directory)
    run_with(program, "-c", "import blixard.daemon.main, blixard.daemon.wiring")
    return program


def run_workload(program: Path, *command: str) -> str:
    """Run work.py with the given version's client, and return its output."""
    return run_with(program, str(WORK), *command)


def run_workload_0_10(program: Path, *command: str) -> str:
    """Run work_0_10.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_10.py")), *command)


def run_workload_0_13(program: Path, *command: str) -> str:
    """Run work_0_13.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_13.py")), *command)


def run_workload_0_16(program: Path, *command: str) -> str:
    """Run work_0_16.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_16.py")), *command)


def run_workload_0_17(program: Path, *command: str) -> str:
    """Run work_0_17.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_17.py")), *command)


def run_workload_0_18(program: Path, *command: str) -> str:
    """Run work_0_18.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_18.py")), *command)


def run_workload_0_19(program: Path, *command: str) -> str:
    """Run work_0_19.py with the given version's client, and return its output."""
    return run_with(program, str(WORK.with_name("work_0_19.py")), *command)
