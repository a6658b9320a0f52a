"""Indexes that are built when they are first used, and kept until their table changes.

They suit tables that are read much more often than they change, and cost a command nothing.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from typing import Generic, NamedTuple, TypeVar

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.model.vm_recovery import OldDiskRecord

Table = TypeVar("Table")
Index = TypeVar("Index")


class _ForLatestTable(Generic[Table, Index]):
    """Caches by identity, because hashing a table costs as much as indexing it. Thread-safe."""

    def __init__(self, build: Callable[[Table], Index]) -> None:
        self._build = build
        self._entry: tuple[Table, Index] | None = None

    def __call__(self, table: Table) -> Index:
        if (entry := self._entry) is None or entry[0] is not table:
            entry = self._entry = table, self._build(table)
        return entry[1]


class VmGroup(NamedTuple):
    """The VMs that `vm_counts` counts together."""

    tenant: str
    node: str
    state: VmState


@_ForLatestTable
def vm_counts(vms: Mapping[str, VmRecord]) -> Mapping[VmGroup, int]:
    """Return the number of VMs in each group."""
    counts = Counter((vm.owner, vm.node, vm.state) for vm in vms.values())
    return {VmGroup(*group): count for group, count in counts.items()}


@_ForLatestTable
def occupied_uuids(old_disks: Mapping[str, OldDiskRecord]) -> Mapping[str, Collection[str]]:
    """Return, by node, the VMs and volumes whose old files the node has yet to set aside."""
    by_node: dict[str, set[str]] = defaultdict(set)
    for old_disk in old_disks.values():
        if old_disk.awaited:
            by_node[old_disk.node].update((old_disk.vm, *old_disk.volumes))
    return dict(by_node)


@_ForLatestTable
def awaited_roots(
    old_disks: Mapping[str, OldDiskRecord],
) -> Mapping[tuple[str, str], OldDiskRecord]:
    """Return the former root disks that have yet to be set aside, by VM and node."""
    return {(d.vm, d.node): d for d in old_disks.values() if d.awaited and d.is_root_only}
