"""Removes libvirt domains that killed test runs left behind.

A run that ends normally leaves nothing. A killed run leaves its domains defined. The next run needs
their names, and a daemon refuses to reuse the name of a domain that it does not own.
"""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
import tempfile
from pathlib import Path

from tests.support.programs.daemon import SCRATCH_PREFIX


def virsh(*arguments: str) -> str:
    """Run virsh and return its output, which is empty on failure."""
    command = ["virsh", "-c", "qemu:///system", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def remove_domains(root: Path) -> None:
    """Remove every domain that has files under `root`."""
    for uuid in virsh("list", "--all", "--uuid").split():
        if f"{root}/" in virsh("dumpxml", uuid):
            remove_domain(uuid)


def remove_domain(uuid: str) -> None:
    virsh("destroy", uuid)
    virsh("undefine", uuid, "--nvram", "--tpm", "--snapshots-metadata")


def remove_stale_domains() -> None:
    """Remove the domains under scratch directories that are no longer locked."""
    mine = re.compile(re.escape(f"{tempfile.gettempdir()}/{SCRATCH_PREFIX}") + r"[^/'\"]+")
    for uuid in virsh("list", "--all", "--uuid").split():
        found = mine.search(virsh("dumpxml", uuid))
        if found and not is_in_use(Path(found.group())):
            remove_domain(uuid)


def is_in_use(directory: Path) -> bool:
    """Return whether a process holds the lock of a scratch directory."""
    try:
        lock = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(lock)
    return False
