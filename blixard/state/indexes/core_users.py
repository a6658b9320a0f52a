"""Index of the VMs that hold dedicated cores on each node, which may be a migration's target."""

from __future__ import annotations

from collections.abc import Iterable

from rpds import HashTrieMap, HashTrieSet

from blixard.model.replicated.records import VmRecord
from blixard.state.indexes.vms_by_node import VmsByNode


def build_index(vms: Iterable[VmRecord]) -> VmsByNode:
    """Build the index for the given VMs."""
    index: VmsByNode = HashTrieMap()
    for vm in vms:
        index = update_index(index, None, vm)
    return index


def update_index(index: VmsByNode, old: VmRecord | None, new: VmRecord | None) -> VmsByNode:
    """Return the index after a VM's record changes from `old` to `new`."""
    if old is not None:
        for held in old.cores or ():
            users = index[held.node].remove(old.uuid)
            index = index.insert(held.node, users) if users else index.remove(held.node)
    if new is not None:
        for held in new.cores or ():
            index = index.insert(held.node, index.get(held.node, HashTrieSet()).insert(new.uuid))
    return index
