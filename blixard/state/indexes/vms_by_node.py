"""Index of VMs by node, so that a node can find its VMs without scanning the whole cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap, HashTrieSet

from blixard.model.replicated.records import VmRecord

VmsByNode: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Node name -> UUIDs of the node's VMs. Nodes without VMs are omitted."""


def build_index(vms: Iterable[VmRecord]) -> VmsByNode:
    """Build the index for the given VMs."""
    by_node: dict[str, list[str]] = defaultdict(list)
    for vm in vms:
        by_node[vm.node].append(vm.uuid)
    return HashTrieMap({node: HashTrieSet(uuids) for node, uuids in by_node.items()})


def with_vm(by_node: VmsByNode, vm: VmRecord) -> VmsByNode:
    """Return the index with the VM added."""
    here: HashTrieSet[str] = by_node.get(vm.node, HashTrieSet())
    return by_node.insert(vm.node, here.insert(vm.uuid))


def without_vm(by_node: VmsByNode, vm: VmRecord) -> VmsByNode:
    """Return the index with the VM removed."""
    here = by_node[vm.node].remove(vm.uuid)
    return by_node.insert(vm.node, here) if here else by_node.remove(vm.node)
