"""Finds the disks on btrfs or ZFS that a running guest has opened with O_DIRECT.

Versions before 0.17.0 started guests that way. Only /proc is read, which shows the real flags and
does not block on a hung pool. Source: proc_pid_fdinfo(5).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from blixard.cli.doctor.facts import DirectDisk, Facts, Finding, Level
from blixard.hypervisor.host.direct_io import CHECKSUMMING_FILE_SYSTEMS
from blixard.hypervisor.host.mounts import parse_mount

_SCRUB = {"btrfs": "btrfs scrub start -B MOUNT_POINT", "zfs": "zpool scrub POOL"}


def gather() -> tuple[DirectDisk, ...]:
    """Return the disks at risk, of the guests that the caller may examine. Blocking."""
    found: set[DirectDisk] = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "comm").read_bytes().startswith((b"qemu-", b"kvm")):
                found.update(_direct_disks(process))
    return tuple(sorted(found, key=lambda disk: (disk.guest, disk.path)))


def _direct_disks(process: Path) -> Iterator[DirectDisk]:
    command_line = (process / "cmdline").read_text(errors="replace")
    if (name := re.search("\0guest=([^,\0]+)", command_line)) is None:
        return
    mountinfo = (process / "mountinfo").read_text(errors="replace")
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # just closed
            words = (process / "fdinfo" / descriptor.name).read_text().split()
            flags = int(words[words.index("flags:") + 1], 8)
            if flags & os.O_DIRECT and flags & os.O_ACCMODE != os.O_RDONLY:
                mount = parse_mount(mountinfo, words[words.index("mnt_id:") + 1])
                if (
                    mount.file_system in CHECKSUMMING_FILE_SYSTEMS
                    and "nodatasum" not in mount.options
                ):
                    path = str(descriptor.readlink())
                    yield DirectDisk(guest=name[1], path=path, filesystem=mount.file_system)


def check_disk_cache(facts: Facts) -> Iterator[Finding]:
    """Name each disk at risk."""
    if facts.requirements.backend != "libvirt":
        return
    for disk in facts.direct_disks:
        yield Finding(
            check="disk-cache",
            level=Level.WARN,
            message=f"guest {disk.guest} writes to {disk.path} with O_DIRECT, which can cause I/O "
            f"errors and unreadable blocks on {disk.filesystem}",
            remedy="stop and start the VM, or migrate it (outside Blixard, set cache='writeback' "
            f"first). Then look for damage with '{_SCRUB[disk.filesystem]}'",
        )
