"""Index of each placement group's VMs by node, so that placement need not scan all VMs.

A placement group is a named set of VMs with an affinity or anti-affinity rule.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from msgspec import UNSET
from rpds import HashTrieMap, HashTrieSet

from blixard.model.operation import OperationRecord
from blixard.model.placement import GROUPS, PlacementSpec
from blixard.model.replicated.records import VmRecord
from blixard.state.indexes.node_load import clone_destination

_UNCONSTRAINED = PlacementSpec()


class Group(NamedTuple):
    """The key of a placement group. `rule` is a field of `PlacementSpec`, such as `apart`."""

    rule: str
    tenant: str
    name: str


GroupMembers: TypeAlias = "HashTrieMap[str, HashTrieSet[str]]"
"""Node name -> UUIDs of the group's VMs that are on the node or migrating to it."""
GroupIndex: TypeAlias = "HashTrieMap[Group, GroupMembers]"
"""Contains only groups that have at least one VM."""
Operations: TypeAlias = Mapping[str, OperationRecord]


def groups_of(vm: VmRecord) -> list[Group]:
    """Return the groups that the VM belongs to."""
    placement = vm.spec.placement
    if placement is _UNCONSTRAINED or placement == _UNCONSTRAINED:
        return []
    owner = vm.owner
    return [Group(rule, owner, name) for rule in GROUPS for name in getattr(placement, rule)]


def nodes_of(vm: VmRecord, operations: Operations) -> set[str]:
    """Return the VM's node and, during a migration, the target node."""
    if vm.clone_target:
        return {clone_destination(vm, operations)}
    migration = None if vm.moving is UNSET else operations.get(vm.moving)
    return {vm.node} if migration is None else {vm.node, migration.target}


def build_index(vms: Iterable[VmRecord], operations: Operations) -> GroupIndex:
    """Build the index for the given VMs."""
    groups: GroupIndex = HashTrieMap()
    for vm in vms:
        groups = update_index(groups, None, vm, operations)
    return groups


def update_index(
    groups: GroupIndex, old: VmRecord | None, new: VmRecord | None, operations: Operations
) -> GroupIndex:
    """Return the index after a VM's record changes from `old` to `new`. None means no record."""
    old_memberships, new_memberships = _memberships(old, operations), _memberships(new, operations)
    if old_memberships == new_memberships:
        return groups
    uuid = new.uuid if new else old.uuid if old else ""
    for group, node in old_memberships - new_memberships:
        members = groups[group]
        remaining = members[node].remove(uuid)
        members = members.insert(node, remaining) if remaining else members.remove(node)
        groups = groups.insert(group, members) if members else groups.remove(group)
    for group, node in new_memberships - old_memberships:
        members = groups.get(group, HashTrieMap())
        uuids: HashTrieSet[str] = members.get(node, HashTrieSet())
        groups = groups.insert(group, members.insert(node, uuids.insert(uuid)))
    return groups


def _memberships(vm: VmRecord | None, operations: Operations) -> set[tuple[Group, str]]:
    if vm is None or not (groups := groups_of(vm)):
        return set()
    nodes = nodes_of(vm, operations)
    return {(group, node) for group in groups for node in nodes}
