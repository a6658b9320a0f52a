"""What killed test runs left in libvirt: domains whose names the next run needs.

A run that ends by itself leaves nothing. One that was killed, with the whole machine perhaps, left
its domains defined, and a daemon rightly refuses to take the name of somebody else's domain.
"""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
import tempfile
from pathlib import Path

from tests.support.daemon import SCRATCH_PREFIX


def virsh(*words: str) -> str:
    """What virsh prints; empty where it fails."""
    command = ["virsh", "-c", "qemu:///system", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def remove_domains(root: Path) -> None:
    """Remove every domain whose files lie below a directory."""
    for uuid in virsh("list", "--all", "--uuid").split():
        if f"{root}/" in virsh("dumpxml", uuid):
            remove_domain(uuid)


def remove_domain(uuid: str) -> None:
    virsh("destroy", uuid)
    virsh("undefine", uuid, "--nvram", "--tpm", "--snapshots-metadata")


def remove_leftovers() -> None:
    """Remove the domains below scratch directories that nobody holds any more."""
    mine = re.compile(re.escape(f"{tempfile.gettempdir()}/{SCRATCH_PREFIX}") + r"[^/'\"]+")
    for uuid in virsh("list", "--all", "--uuid").split():
        found = mine.search(virsh("dumpxml", uuid))
        if found and not in_use(Path(found.group())):
            remove_domain(uuid)


def in_use(directory: Path) -> bool:
    """Whether a process holds a scratch directory."""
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
