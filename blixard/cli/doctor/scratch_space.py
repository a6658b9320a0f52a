"""Checks the free space for scratch files.

A backup or replication reads a running guest's disks as they were when it began. Before the guest
overwrites a block that is still to be read, QEMU saves the block's old content to a scratch file.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level

DIRECTORY = "/var/lib/libvirt/qemu"
LOW_BYTES = 10 << 30


def free_bytes(configured: str) -> int | None:
    """Return the scratch directory's free space, or None if it is inaccessible. Blocking."""
    try:
        return shutil.disk_usage(configured or DIRECTORY).free
    except OSError:
        return None


def check_scratch_space(facts: Facts) -> Iterator[Finding]:
    """Warn if scratch space is low.

    The directory is often on a small root file system, separate from the VMs' disks.
    """
    free = facts.scratch_free_bytes
    if facts.requirements.backend != "libvirt":
        return
    if free is None:
        if facts.scratch_dir:
            yield Finding(
                check="scratch",
                level=Level.WARN,
                message=f"{facts.scratch_dir} is missing or inaccessible; backups and replication "
                "of running guests need this directory",
                remedy="create or mount the directory, or change bulk.scratch_dir",
            )
        return
    shown = f"{facts.scratch_dir or DIRECTORY}: {free / (1 << 30):.1f} GiB free"
    if free >= LOW_BYTES:
        yield Finding(check="scratch", level=Level.OK, message=shown)
    else:
        yield Finding(
            check="scratch",
            level=Level.WARN,
            message=f"{shown}; a backup or replication fails if the guest overwrites more "
            "of the blocks that are still to be read",
            remedy="free some space, or set bulk.scratch_dir to a larger file system",
        )
