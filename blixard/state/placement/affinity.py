"""Affinity and anti-affinity rules: the nodes that a VM's placement groups allow.

A placement group is a named set of VMs that must, or should, run together or apart.

A VM's home is the node that the VM returns to after a drain.

A batch operation migrates several VMs: it drains a node, moves VMs back after a drain, or
rebalances the cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.errors import Code
from blixard.model.operation import PlanRecord, StepState
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.commands import Command
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes.affinity_groups import Group
from blixard.state.outcome import Refused
from blixard.state.replay_levels import PLACEMENT_LEVEL

NAMES_SHOWN = 3
_UNCONSTRAINED = PlacementSpec()


class GroupConstraint(NamedTuple):
    """A placement group of a VM, with the UUIDs of the group's other VMs by node."""

    group: Group
    others: Mapping[str, Collection[str]]


class AllowedNodes(NamedTuple):
    """The nodes allowed for a VM.

    A node is allowed if it is not in `excluded`, and is in `only` unless `only` is None.
    """

    excluded: frozenset[str]
    only: frozenset[str] | None


_ANY_NODE = AllowedNodes(frozenset(), None)


def group_constraints(
    state: ClusterState, vm: VmRecord, rule: str, migrating_vms: Collection[str] = ()
) -> Iterator[GroupConstraint]:
    """Yield the groups that the VM lists in the placement field `rule`.

    :param migrating_vms: UUIDs of VMs that will migrate after this VM. Their current nodes are
        ignored.
    """
    for name in getattr(vm.spec.placement, rule):
        group = Group(rule, vm.owner, name)
        others = {}
        for node, uuids in state.groups.get(group, _NO_MEMBERS).items():
            if other_uuids := [
                uuid for uuid in uuids if uuid != vm.uuid and uuid not in migrating_vms
            ]:
                others[node] = other_uuids
        yield GroupConstraint(group, others)


_NO_MEMBERS: Mapping[str, Collection[str]] = {}


def pending_batch_vms(state: ClusterState, parent_operation: str | UnsetType) -> frozenset[str]:
    """Return the UUIDs of the VMs that a batch operation has yet to migrate.

    Affinity checks ignore where these VMs are now, because they will migrate too. The set is empty
    if the operation does not exist.
    """
    operation = state.operations.get(parent_operation or "")
    if operation is None or operation.plan is UNSET:
        return frozenset()
    return _pending_vms(operation.plan)


class _PendingVms:
    """Caches the pending VMs of the latest plan, because planning asks for them in each step."""

    def __init__(self) -> None:
        self._cached: tuple[object, frozenset[str]] = (None, frozenset())

    def __call__(self, plan: PlanRecord) -> frozenset[str]:
        known, uuids = self._cached
        if known is not plan:
            uuids = frozenset(step.vm for step in plan.steps if step.state is not StepState.DONE)
            self._cached = plan, uuids
        return uuids


_pending_vms = _PendingVms()


def allowed_nodes(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> AllowedNodes:
    """Return the nodes that the VM's placement groups allow."""
    if vm.spec.placement == _UNCONSTRAINED:
        return _ANY_NODE
    excluded: set[str] = set()
    for name in vm.spec.placement.apart:
        group = Group("apart", vm.owner, name)
        # A node is excluded if another VM of the group is on it. `state.groups` also lists this VM,
        # so the VM's own node is excluded only if it has a second member of the group.
        group_nodes = set(state.groups.get(group, _NO_MEMBERS))
        excluded |= {
            node
            for node in group_nodes
            if node != vm.node or _other_members_on(state, vm, group, node)
        }
    only: frozenset[str] | None = None
    for constraint in _affinity_constraints(state, vm, migrating_vms):
        only = frozenset(constraint.others) if only is None else only & constraint.others.keys()
    return AllowedNodes(frozenset(excluded), only)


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
    cordoned_node = vm.node if vm.node in state.cordons else ""
    for constraint in group_constraints(state, vm, "together", migrating_vms):
        others = {node: uuids for node, uuids in constraint.others.items() if node != cordoned_node}
        members = [state.vms.get(uuid) for uuids in others.values() for uuid in uuids]
        homes = {
            member.home for member in members if member is not None and member.home is not UNSET
        }
        if others:
            yield GroupConstraint(constraint.group, dict.fromkeys(homes, ()) | others)


def accompanying_vms(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> list[VmRecord]:
    """Return the members of the VM's affinity groups that will leave its node along with it."""
    is_cordoned = vm.node in state.cordons
    neighbours = {
        uuid
        for constraint in group_constraints(state, vm, "together")
        for uuid in constraint.others.get(vm.node, ())
    }
    following = (state.vms.get(uuid) for uuid in neighbours if is_cordoned or uuid in migrating_vms)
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
    for constraint in _affinity_constraints(state, vm, migrating_vms):
        if node not in constraint.others:
            return _describe_affinity(state, vm, constraint)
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
    excluded, only = allowed_nodes(state, vm, migrating_vms)
    candidates = frozenset(state.nodes) if only is None else only
    if candidates - excluded or (only is None and not excluded):
        return ""
    reasons = [
        _describe_affinity(state, vm, constraint)
        for constraint in _affinity_constraints(state, vm, migrating_vms)
    ]
    for node in sorted(candidates)[:NAMES_SHOWN]:
        constraint = next(
            candidate
            for candidate in group_constraints(state, vm, "apart")
            if node in candidate.others
        )
        reasons.append(_describe_anti_affinity(state, vm, constraint, node))
    more = (
        f", and likewise for all {len(candidates)} nodes" if len(candidates) > NAMES_SHOWN else ""
    )
    remedy = "add a node, or make it prefer_apart" if only is None else "take it out of one of them"
    return f"{'; '.join(reasons)}{more}: {remedy}"


def _describe_anti_affinity(
    state: ClusterState, vm: VmRecord, constraint: GroupConstraint, node: str
) -> str:
    return f"{_describe_rule(vm, constraint)} off {_describe_node(state, constraint, node)}"


def _describe_affinity(state: ClusterState, vm: VmRecord, constraint: GroupConstraint) -> str:
    descriptions = [
        _describe_node(state, constraint, node) for node in sorted(constraint.others)[:NAMES_SHOWN]
    ]
    return f"{_describe_rule(vm, constraint)} on {', or '.join(descriptions)}"


def _describe_rule(vm: VmRecord, constraint: GroupConstraint) -> str:
    return f"placement.{constraint.group.rule} {constraint.group.name} keeps VM {vm.name}"


def _describe_node(state: ClusterState, constraint: GroupConstraint, node: str) -> str:
    """Describe a node and the group's VMs on it, for an error message."""
    if not constraint.others[node]:
        return f"node {node}, which is their home"
    # A UUID may have no record yet: the scheduler also counts VMs whose creation is not committed
    # (blixard.services.base.pending_placements).
    members = (state.vms.get(uuid) for uuid in constraint.others[node])
    names = sorted("a new VM" if vm is None else vm.name for vm in members)
    more = len(names) - NAMES_SHOWN
    named = ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
    return f"node {node}, which has {named}"
