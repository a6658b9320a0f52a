"""Affinity and anti-affinity rules: the nodes that a VM's placement groups allow."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.command import PLACEMENT_LEVEL, Command
from blixard.model.errors import Code
from blixard.model.operation import StepState
from blixard.model.placement import PlacementSpec
from blixard.model.record import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes.affinity_groups import Group
from blixard.state.outcome import Refused

NAMES_SHOWN = 3
_UNCONSTRAINED = PlacementSpec()


class GroupConstraint(NamedTuple):
    """A placement group of a VM, with the UUIDs of the group's other VMs by node."""

    group: Group
    others: Mapping[str, Collection[str]]


class AllowedNodes(NamedTuple):
    """The nodes allowed for a VM: none in `excluded` and, unless `only` is None, only those in
    `only`.
    """

    excluded: frozenset[str]
    only: frozenset[str] | None


_ANY_NODE = AllowedNodes(frozenset(), None)


def group_constraints(
    state: ClusterState, vm: VmRecord, rule: str, migrating_vms: Collection[str] = ()
) -> Iterator[GroupConstraint]:
    """Yield the groups that the VM lists in the placement field `rule`.

    :param migrating_vms: UUIDs of VMs that will follow this VM. Their current nodes are ignored.
    """
    for name in getattr(vm.spec.placement, rule):
        group = Group(rule, vm.owner, name)
        others = {}
        for node, uuids in state.groups.get(group, _NO_MEMBERS).items():
            if found := [uuid for uuid in uuids if uuid != vm.uuid and uuid not in migrating_vms]:
                others[node] = found
        yield GroupConstraint(group, others)


_NO_MEMBERS: Mapping[str, Collection[str]] = {}


def pending_batch_vms(state: ClusterState, parent_operation: str | UnsetType) -> frozenset[str]:
    """Return the UUIDs of the VMs that a batch operation has yet to migrate.

    These VMs follow the VMs that have already migrated. The set is empty if the operation does not
    exist.
    """
    operation = state.operations.get(parent_operation or "")
    steps = () if operation is None or operation.plan is UNSET else operation.plan.steps
    return frozenset(step.vm for step in steps if step.state is not StepState.DONE)


def allowed_nodes(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> AllowedNodes:
    """Return the nodes that the VM's placement groups allow."""
    if vm.spec.placement == _UNCONSTRAINED:
        return _ANY_NODE
    off: set[str] = set()
    for name in vm.spec.placement.apart:
        group = Group("apart", vm.owner, name)
        # The group may span many nodes. Only on the VM's own node can the VM be the sole member, so
        # only that node needs a closer check.
        found = set(state.groups.get(group, _NO_MEMBERS))
        off |= {
            node for node in found if node != vm.node or _other_members_on(state, vm, group, node)
        }
    only: frozenset[str] | None = None
    for tie in _affinity_constraints(state, vm, migrating_vms):
        only = frozenset(tie.others) if only is None else only & tie.others.keys()
    return AllowedNodes(frozenset(off), only)


def _other_members_on(state: ClusterState, vm: VmRecord, group: Group, node: str) -> list[str]:
    """Return the UUIDs of the group's other VMs on `node`."""
    uuids = state.groups.get(group, _NO_MEMBERS).get(node, ())
    return [uuid for uuid in uuids if uuid != vm.uuid]


def _affinity_constraints(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str]
) -> Iterator[GroupConstraint]:
    """Yield the VM's affinity groups, with the current and home nodes of their other VMs.

    If the VM's own node is cordoned, group members on that node are ignored: they must leave too,
    and will follow this VM.
    """
    left = vm.node if vm.node in state.cordons else ""
    for tie in group_constraints(state, vm, "together", migrating_vms):
        others = {node: uuids for node, uuids in tie.others.items() if node != left}
        found = [state.vms.get(uuid) for uuids in others.values() for uuid in uuids]
        homes = {member.home for member in found if member is not None and member.home is not UNSET}
        if others:
            yield GroupConstraint(tie.group, dict.fromkeys(homes, ()) | others)


def accompanying_vms(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> list[VmRecord]:
    """Return the VMs on the same node that will follow this VM to another node."""
    emptied = vm.node in state.cordons
    neighbours = {
        uuid
        for tie in group_constraints(state, vm, "together")
        for uuid in tie.others.get(vm.node, ())
    }
    following = (state.vms.get(uuid) for uuid in neighbours if emptied or uuid in migrating_vms)
    return [member for member in following if member is not None]


def affinity_blocker(
    state: ClusterState, vm: VmRecord, node: str, migrating_vms: Collection[str] = ()
) -> str:
    """Return which group and VMs keep the VM off `node`, or '' if the node is allowed."""
    if vm.spec.placement == _UNCONSTRAINED:
        return ""
    for name in vm.spec.placement.apart:
        group = Group("apart", vm.owner, name)
        if others := _other_members_on(state, vm, group, node):
            return _describe_anti_affinity(state, vm, GroupConstraint(group, {node: others}), node)
    for tie in _affinity_constraints(state, vm, migrating_vms):
        if node not in tie.others:
            return _describe_affinity(state, vm, tie)
    return ""


def check(
    state: ClusterState,
    command: Command,
    vm: VmRecord,
    node: str,
    migrating_vms: Collection[str] = (),
) -> None:
    """Check that the VM's placement groups still allow `node`.

    :raises Refused: CONFLICT if another VM was placed meanwhile and now excludes the node.
    """
    if command.level >= PLACEMENT_LEVEL and (
        why := affinity_blocker(state, vm, node, migrating_vms)
    ):
        raise Refused(Code.CONFLICT, why, field="spec.placement")


def no_allowed_node_reason(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> str:
    """Return why the VM's groups exclude every node, or '' if some node is allowed."""
    off, only = allowed_nodes(state, vm, migrating_vms)
    left = frozenset(state.nodes) if only is None else only
    if left - off or (only is None and not off):
        return ""
    reasons = [
        _describe_affinity(state, vm, tie)
        for tie in _affinity_constraints(state, vm, migrating_vms)
    ]
    for node in sorted(left)[:NAMES_SHOWN]:
        tie = next(
            candidate
            for candidate in group_constraints(state, vm, "apart")
            if node in candidate.others
        )
        reasons.append(_describe_anti_affinity(state, vm, tie, node))
    more = f", and likewise for {len(left)} more nodes" if len(left) > NAMES_SHOWN else ""
    remedy = "add a node, or make it prefer_apart" if only is None else "take it out of one of them"
    return f"{'; '.join(reasons)}{more}: {remedy}"


def _describe_anti_affinity(
    state: ClusterState, vm: VmRecord, constraint: GroupConstraint, node: str
) -> str:
    return f"{_describe_rule(vm, constraint)} off {_describe_node(state, constraint, node)}"


def _describe_affinity(state: ClusterState, vm: VmRecord, constraint: GroupConstraint) -> str:
    places = [
        _describe_node(state, constraint, node) for node in sorted(constraint.others)[:NAMES_SHOWN]
    ]
    return f"{_describe_rule(vm, constraint)} on {', or '.join(places)}"


def _describe_rule(vm: VmRecord, constraint: GroupConstraint) -> str:
    return f"placement.{constraint.group.rule} {constraint.group.name} keeps VM {vm.name}"


def _describe_node(state: ClusterState, constraint: GroupConstraint, node: str) -> str:
    """Describe a node and the group's VMs on it, for an error message."""
    if not constraint.others[node]:
        return f"node {node}, which is their home"
    # A VM may be placed but not committed yet: see blixard.services.base.pending_placements.
    found = (state.vms.get(uuid) for uuid in constraint.others[node])
    names = sorted("a new VM" if vm is None else vm.name for vm in found)
    more = len(names) - NAMES_SHOWN
    named = ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
    return f"node {node}, which has {named}"
