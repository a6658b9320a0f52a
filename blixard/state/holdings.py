"""Of which VMs each node keeps a standby copy: an index, so that nobody looks at all VMs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap, HashTrieSet

from blixard.model.record import VmRecord

Holdings: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Name of a node -> UUIDs of those VMs; nodes without any are left out."""


def index(vms: Iterable[VmRecord]) -> Holdings:
    """The index of these VMs."""
    by_node: dict[str, list[str]] = defaultdict(list)
    for vm in vms:
        for one in vm.kept_standbys:
            by_node[one.node].append(vm.uuid)
    return HashTrieMap({node: HashTrieSet(uuids) for node, uuids in by_node.items()})


def moved(holdings: Holdings, uuid: str, old: VmRecord | None, new: VmRecord | None) -> Holdings:
    """The index once a VM is as in `new`; the very same one where it has the holders it had."""
    had, has = _holders(old), _holders(new)
    for node in had - has:
        left = holdings[node].remove(uuid)
        holdings = holdings.insert(node, left) if left else holdings.remove(node)
    for node in has - had:
        holdings = holdings.insert(node, holdings.get(node, HashTrieSet()).insert(uuid))
    return holdings


def _holders(vm: VmRecord | None) -> set[str]:
    return set() if vm is None else {one.node for one in vm.kept_standbys}
