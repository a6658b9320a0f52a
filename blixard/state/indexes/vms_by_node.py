"""Index of VMs by node, so that a node can find its VMs without scanning the whole cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap, HashTrieSet

from blixard.model.record import VmRecord

Residents: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Node name -> UUIDs of the node's VMs. Nodes without VMs are omitted."""


def index(vms: Iterable[VmRecord]) -> Residents:
    """Build the index for the given VMs."""
    by_node: dict[str, list[str]] = defaultdict(list)
    for vm in vms:
        by_node[vm.node].append(vm.uuid)
    return HashTrieMap({node: HashTrieSet(uuids) for node, uuids in by_node.items()})


def arrived(residents: Residents, vm: VmRecord) -> Residents:
    """Return the index with the VM added."""
    here: HashTrieSet[str] = residents.get(vm.node, HashTrieSet())
    return residents.insert(vm.node, here.insert(vm.uuid))


def left(residents: Residents, vm: VmRecord) -> Residents:
    """Return the index with the VM removed."""
    here = residents[vm.node].remove(vm.uuid)
    return residents.insert(vm.node, here) if here else residents.remove(vm.node)
