"""Finds the type and the options of the mount that holds a path. Source: proc_pid_mountinfo(5)."""

from __future__ import annotations

import os
import re
from pathlib import Path

from msgspec.structs import replace

from blixard.fileio.descriptors import closing_fd
from blixard.model.pool import PoolMount

_MOUNTINFO = Path("/proc/self/mountinfo")
RECOVER_LOST_LOCKS = Path("/sys/module/nfs/parameters/recover_lost_locks")

# Every user of a pool can read its options. Other options with a value are left out, because they
# can contain addresses, paths and credentials.
_PUBLIC_VALUES = frozenset(
    {"local_lock", "lookupcache", "proto", "recover_session", "retrans", "sec", "timeo", "vers"}
)


def read_mount(path: Path) -> PoolMount:
    """Return the mount that holds `path`. Blocks while the mount hangs, and may raise OSError."""
    # The kernel names the mount of a descriptor, which is exact even with symbolic links and
    # stacked mounts. Closing an O_PATH descriptor never waits for the file server.
    with closing_fd(os.open(path, os.O_PATH | os.O_DIRECTORY)) as descriptor:
        words = Path(f"/proc/self/fdinfo/{descriptor}").read_text().split()
        mountinfo = _MOUNTINFO.read_text(errors="replace")
    mount = parse_mount(mountinfo, words[words.index("mnt_id:") + 1])
    if mount.is_nfs4:
        return replace(mount, recovers_lost_locks=RECOVER_LOST_LOCKS.read_text().strip() != "N")
    return mount


def mount_ids(path: Path) -> tuple[str, ...]:
    """Return the IDs of the mounts on `path` and on its parents, without touching those mounts."""
    rows = (line.split(" ") for line in _MOUNTINFO.read_text(errors="replace").split("\n") if line)
    return tuple(row[0] for row in rows if path.is_relative_to(_unescape(row[4])))


def _unescape(mount_point: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), mount_point)


def parse_mount(mountinfo: str, mount_id: str) -> PoolMount:
    """Return a mount from the text of /proc/self/mountinfo."""
    for line in mountinfo.splitlines():
        if line.startswith(f"{mount_id} "):
            file_system, _source, options = line.partition(" - ")[2].split(" ", 2)
            public = filter(_is_public, options.split(","))
            return PoolMount(file_system=file_system, options=tuple(public))
    return PoolMount(file_system="unknown")


def _is_public(option: str) -> bool:
    name, has_value, _ = option.partition("=")
    return not has_value or name in _PUBLIC_VALUES
