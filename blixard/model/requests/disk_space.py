"""Requests and replies for the space that disks, snapshots and replicas use in their storage."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value


class DiskSpaceKind(StrEnum):
    """What uses space."""

    ROOT_DISK = "root_disk"
    VOLUME = "volume"
    SNAPSHOT = "snapshot"
    REPLICA = "replica"


class DiskSpace(Value, frozen=True):
    """The space of a root disk, a volume, a snapshot or a replica.

    `name` is that of a volume or a snapshot. `vm` is '' for a detached volume, and `pool` is '' for
    the data directory. `size_bytes` is the virtual size of a root disk or a volume. A disk's
    `used_bytes` include its snapshots, but not its base image. A snapshot's `used_bytes` are what
    its deletion would free. They are unknown if `measured_at_ms` is 0.
    """

    kind: DiskSpaceKind = DiskSpaceKind.ROOT_DISK
    vm: str = ""
    name: str = ""
    tenant: str = ""
    node: str = ""
    pool: str = ""
    size_bytes: int = 0
    used_bytes: int = 0
    measured_at_ms: int = 0
    created_at_ms: int = 0


class ListDiskSpaceRequest(Value, frozen=True):
    """An entry must match all given filters. `limit` is the maximum number; 0 is no limit."""

    kinds: tuple[DiskSpaceKind, ...] = ()
    vm_names: tuple[str, ...] = ()
    volume: str = ""
    node: str = ""
    pool: str = ""
    tenant: str = ""
    limit: int = 0


class ListDiskSpaceReply(Value, frozen=True):
    """The `entries`, largest first. `total` ignores the limit. `missing_nodes` did not answer."""

    entries: tuple[DiskSpace, ...] = ()
    total: int = 0
    missing_nodes: tuple[str, ...] = ()


class MeasuredDisk(Value, frozen=True):
    """A node's newest measurement of a disk or a replica, and of the disk's snapshots by name."""

    id: str = ""
    used_bytes: int = 0
    measured_at_ms: int = 0
    snapshots: dict[str, int] = {}
    snapshots_measured_at_ms: int = 0


class MeasureLocalDisksRequest(Value, frozen=True):
    """Asks a node for the disks and replicas `ids`, and for the snapshots of `snapshots_of`."""

    ids: tuple[str, ...] = ()
    snapshots_of: tuple[str, ...] = ()


class MeasureLocalDisksReply(Value, frozen=True):
    """`disks` omits what the node does not have, or has not been able to measure yet."""

    disks: tuple[MeasuredDisk, ...] = ()
