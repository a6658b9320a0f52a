"""The free space for what guests overwrite while a backup or replication reads their disks."""

from __future__ import annotations

import shutil
from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level

DIRECTORY = "/var/lib/libvirt/qemu"
LOW_BYTES = 10 << 30


def free_bytes() -> int | None:
    """None where the directory cannot be examined. Blocks."""
    try:
        return shutil.disk_usage(DIRECTORY).free
    except OSError:
        return None


def scratch_space(facts: Facts) -> Iterator[Finding]:
    """The directory is usually on the small root file system, not with the VMs' disks."""
    free = facts.scratch_free_bytes
    if free is None or facts.wanted.backend != "libvirt":
        return
    shown = f"{DIRECTORY}: {free / (1 << 30):.1f} GiB free"
    if free >= LOW_BYTES:
        yield Finding(check="scratch", level=Level.OK, message=shown)
    else:
        yield Finding(
            check="scratch",
            level=Level.WARN,
            message=f"{shown}; a backup or replication of a guest that overwrites more fails",
            remedy="free space, or mount a larger file system there while no guest runs",
        )
