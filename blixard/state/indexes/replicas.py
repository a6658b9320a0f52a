"""Index of the VMs that have a replica on each node, to avoid scanning all VMs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap, HashTrieSet

from blixard.model.replicated.records import VmRecord

ReplicasByNode: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Node name -> UUIDs of the VMs with a replica on the node. Nodes without replicas are omitted."""


def build_index(vms: Iterable[VmRecord]) -> ReplicasByNode:
    """Build the index for the given VMs."""
    by_node: dict[str, list[str]] = defaultdict(list)
    for vm in vms:
        for replica in vm.kept_standbys:
            by_node[replica.node].append(vm.uuid)
    return HashTrieMap({node: HashTrieSet(uuids) for node, uuids in by_node.items()})


def update_index(
    by_node: ReplicasByNode, uuid: str, old: VmRecord | None, new: VmRecord | None
) -> ReplicasByNode:
    """Return the index after a VM changes; the same object if its replica nodes are unchanged."""
    old_nodes, new_nodes = _replica_nodes(old), _replica_nodes(new)
    for node in old_nodes - new_nodes:
        remaining = by_node[node].remove(uuid)
        by_node = by_node.insert(node, remaining) if remaining else by_node.remove(node)
    for node in new_nodes - old_nodes:
        by_node = by_node.insert(node, by_node.get(node, HashTrieSet()).insert(uuid))
    return by_node


def _replica_nodes(vm: VmRecord | None) -> set[str]:
    return set() if vm is None else {replica.node for replica in vm.kept_standbys}
