"""Divides a VM's disk limits between the volumes that have their own limits and the other disks.

QEMU puts a disk into one throttle group only, so a volume with its own limit leaves the group of
the other disks. Its budget is therefore taken out of the VM's limit, which stays the limit of all
disks together. A tenant's highest limit then needs no check for each disk.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.vm import VmSpec

VM_FIELDS = {
    "limit_mib_per_second": "disk_limit_mib_per_second",
    "limit_iops": "disk_limit_iops",
}
"""Maps each limit of a DiskSpec to the VM's limit of the same kind."""


class DiskBudget(NamedTuple):
    """What the disks of one throttle group may use together. 0 means no limit."""

    mib_per_second: int
    iops: int


class DiskBudgets(NamedTuple):
    """The budget that the root disk shares with the volumes that are not in `by_volume`."""

    shared: DiskBudget
    by_volume: dict[str, DiskBudget]


def disk_budgets(spec: VmSpec) -> DiskBudgets:
    """Return a VM's budgets. If the volumes' limits exceed the VM's, only the VM's apply."""
    if exceeded_limit(spec):
        spec = without_own_limits(spec)
    rate, iops = (_remaining_share(spec, limit) for limit in VM_FIELDS)
    by_volume = {
        disk.volume: DiskBudget(disk.limit_mib_per_second or rate, disk.limit_iops or iops)
        for disk in spec.disks
        if disk.has_own_limit
    }
    return DiskBudgets(DiskBudget(rate, iops), by_volume)


def exceeded_limit(spec: VmSpec) -> str:
    """Return the limit of DiskSpec whose sum leaves nothing for the VM's other disks, or ''."""
    limited = (limit for limit, field in VM_FIELDS.items() if getattr(spec, field))
    return next((limit for limit in limited if _remaining_share(spec, limit) < 1), "")


def without_own_limits(spec: VmSpec) -> VmSpec:
    """Return the spec in which all disks share the VM's limits."""
    disks = (replace(disk, limit_mib_per_second=UNSET, limit_iops=UNSET) for disk in spec.disks)
    return replace(spec, disks=tuple(disks))


def _remaining_share(spec: VmSpec, limit: str) -> int:
    """Return the budget of each throttle group that has no limit of this kind."""
    if not (total := getattr(spec, VM_FIELDS[limit])):
        return 0
    own = [getattr(disk, limit) or 0 for disk in spec.disks if disk.has_own_limit]
    return int((total - sum(own)) // (1 + own.count(0)))
