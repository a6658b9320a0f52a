"""Index of the VMs that have a replica on each node, to avoid scanning all VMs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap, HashTrieSet

from blixard.model.record import VmRecord

Holdings: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Node name -> UUIDs of the VMs with a replica on the node. Nodes without replicas are omitted."""


def index(vms: Iterable[VmRecord]) -> Holdings:
    """Build the index for the given VMs."""
    by_node: dict[str, list[str]] = defaultdict(list)
    for vm in vms:
        for replica in vm.kept_standbys:
            by_node[replica.node].append(vm.uuid)
    return HashTrieMap({node: HashTrieSet(uuids) for node, uuids in by_node.items()})


def moved(holdings: Holdings, uuid: str, old: VmRecord | None, new: VmRecord | None) -> Holdings:
    """Return the index after a VM changes; the same object if its replica nodes are unchanged."""
    had, has = _holders(old), _holders(new)
    for node in had - has:
        left = holdings[node].remove(uuid)
        holdings = holdings.insert(node, left) if left else holdings.remove(node)
    for node in has - had:
        holdings = holdings.insert(node, holdings.get(node, HashTrieSet()).insert(uuid))
    return holdings


def _holders(vm: VmRecord | None) -> set[str]:
    return set() if vm is None else {replica.node for replica in vm.kept_standbys}
