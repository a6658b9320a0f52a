"""What the cluster must contain after a sequence of steps. Pure.

The model does not say which node has a VM, because the scheduler decides that. A sequence therefore
depends only on its seed.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from blixard.model.pool import DEFAULT_POOL
from blixard.model.vm import Power
from blixard.model.volume import MIB

ROOT = "root"
"""The label of a root disk. The labels of volumes are unique in the model."""
LOCAL_POOL, SHARED_POOL, RBD_POOL = "local", "shared", "ceph"
SHARED_POOLS = frozenset({SHARED_POOL, RBD_POOL})
POOLS = (DEFAULT_POOL, LOCAL_POOL, SHARED_POOL)
POOLS_WITH_RBD = (*POOLS, RBD_POOL, RBD_POOL, RBD_POOL)
"""The RBD pool is drawn as often as all directories together."""
VMS_MAX = 3


class Fill(NamedTuple):
    """A range of a disk that was filled with one byte value."""

    offset: int
    length: int
    value: int


@dataclass(frozen=True)
class Disk:
    """A root disk or a volume."""

    size_mib: int
    pool: str
    fills: tuple[Fill, ...] = ()

    def content(self, image: bytes) -> bytes:
        """Return all bytes of the disk, which began as a copy of `image`."""
        content = bytearray(image.ljust(self.size_mib * MIB, b"\0"))
        for offset, length, value in self.fills:
            content[offset : offset + length] = bytes((value,)) * length
        return bytes(content)


Disks = dict[str, Disk]
"""Disks by label. In a VM, the root disk is first, and the volumes have the order of the spec."""


class Snapshot(NamedTuple):
    """A VM's disks and power state at a snapshot."""

    disks: Disks
    power: Power


@dataclass
class Backup:
    """A VM at a backup."""

    vm: str
    disks: Disks
    was_restored: bool = False


@dataclass
class Vm:
    """A VM. `attachable` lists the detached volumes that are known to be on the VM's node."""

    disks: Disks
    power: Power
    is_replicated: bool = False
    snapshots: dict[str, Snapshot] = field(default_factory=dict)
    attachable: list[str] = field(default_factory=list)

    @property
    def volumes(self) -> list[str]:
        """The labels of the attached volumes."""
        return [label for label in self.disks if label != ROOT]

    @property
    def pools(self) -> set[str]:
        """The pools that hold the VM's disks."""
        return {disk.pool for disk in self.disks.values()}

    @property
    def has_shared_disk(self) -> bool:
        """Whether any disk is in a shared pool."""
        return not self.pools.isdisjoint(SHARED_POOLS)

    @property
    def can_migrate(self) -> bool:
        """False for a guest that is on, has snapshots, and has both shared and local disks."""
        is_mixed = self.has_shared_disk and not self.pools <= SHARED_POOLS
        return self.power is Power.STOPPED or not (self.snapshots and is_mixed)

    def disks_at(self, snapshot: str) -> Disks:
        """Return a snapshot's disks with their data. A disk that has grown since keeps its size."""
        saved = self.snapshots[snapshot].disks
        return {
            label: replace(disk, fills=saved[label].fills)
            for label, disk in self.disks.items()
            if label in saved
        }


@dataclass
class Model:
    """All VMs, detached volumes and backups after `step_count` steps.

    New steps draw their pools from `pools`.
    """

    vms: dict[str, Vm] = field(default_factory=dict)
    detached: Disks = field(default_factory=dict)
    backups: dict[str, Backup] = field(default_factory=dict)
    step_count: int = 0
    pools: tuple[str, ...] = POOLS

    def new_name(self, prefix: str) -> str:
        """Return an unused name, which contains the number of the next step."""
        return f"{prefix}{self.step_count + 1}"


def copied_disks(disks: Disks, new_vm: str, pool: str = "") -> Disks:
    """Return the disks of a clone or a restored copy, all in `pool` or in the root disk's pool."""
    return {
        label if label == ROOT else f"{new_vm}.{index}": replace(
            disk, pool=pool or disks[ROOT].pool
        )
        for index, (label, disk) in enumerate(disks.items())
    }
