"""Measures the memory that Ceph, ZFS and reserved huge pages keep from the guests. Blocking."""

from __future__ import annotations

import json
import socket
from contextlib import suppress
from pathlib import Path

from blixard.model.volume import MIB

DEFAULT_OSD_TARGET_BYTES = 4096 * MIB
"""Ceph's default for `osd_memory_target`, which counts for an OSD that has not responded yet."""
_SOCKET_TIMEOUT_SECONDS = 1.0
_LENGTH_BYTES = 4
# The layouts of Ceph's packages, and of cephadm, which adds a directory for each cluster.
_OSD_ID_FILES = ("var/lib/ceph/osd/*/whoami", "var/lib/ceph/*/osd.*/whoami")
_OSD_SOCKETS = "run/ceph/**/*-osd.*.asok"


class ClaimedMemory:
    """Remembers each OSD's target, so that an OSD's restart does not invite more guests."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root
        self._osd_targets: dict[str, int] = {}

    def read_mib(self) -> int:
        """Return the sum of the OSDs' targets, ZFS's smallest cache and the huge pages."""
        return (self._osd_bytes() + self._zfs_bytes() + self._huge_page_bytes()) // MIB

    def _osd_bytes(self) -> int:
        sockets = {path.name.split(".")[-2]: path for path in self._root.glob(_OSD_SOCKETS)}
        osds = set()
        for path in (path for pattern in _OSD_ID_FILES for path in self._root.glob(pattern)):
            with suppress(OSError):
                osds.add(path.read_text().strip())
        for osd, path in sockets.items():
            with suppress(OSError, ValueError, KeyError):  # stopped, starting or hung
                self._osd_targets[osd] = query_osd_target(path)
                osds.add(osd)
        return sum(self._osd_targets.get(osd, DEFAULT_OSD_TARGET_BYTES) for osd in osds)

    def _zfs_bytes(self) -> int:
        has_pool = any(self._root.glob("proc/spl/kstat/zfs/*/state"))
        return read_arc_statistics(self._root).get("c_min", 0) if has_pool else 0

    def _huge_page_bytes(self) -> int:
        rows = map(str.split, (self._root / "proc/meminfo").read_text().splitlines())
        return next((int(row[1]) * 1024 for row in rows if row[0] == "Hugetlb:"), 0)


def query_osd_target(admin_socket: Path) -> int:
    """Return the bytes of memory that a running OSD aims to use."""
    request = {"prefix": "config get", "var": "osd_memory_target"}
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_SOCKET_TIMEOUT_SECONDS)
        connection.connect(str(admin_socket))
        connection.sendall(json.dumps(request).encode() + b"\0")
        with connection.makefile("rb") as reply:
            length = int.from_bytes(reply.read(_LENGTH_BYTES))
            return int(json.loads(reply.read(length))["osd_memory_target"])


def read_arc_statistics(root: Path) -> dict[str, int]:
    """Return the counters of ZFS's cache, the ARC; empty without ZFS."""
    try:
        lines = (root / "proc/spl/kstat/zfs/arcstats").read_text().splitlines()
    except OSError:
        return {}
    return {row[0]: int(row[-1]) for row in map(str.split, lines) if row and row[-1].isdecimal()}
