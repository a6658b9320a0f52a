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

NAMED_MAX = 3
_NONE = PlacementSpec()


class Tie(NamedTuple):
    """A placement group of a VM, with the UUIDs of the group's other VMs by node."""

    group: Group
    others: Mapping[str, Collection[str]]


class Bounds(NamedTuple):
    """The nodes allowed for a VM: none in `off` and, unless `only` is None, only those in
    `only`.
    """

    off: frozenset[str]
    only: frozenset[str] | None


_FREE = Bounds(frozenset(), None)


def ties(
    state: ClusterState, vm: VmRecord, rule: str, going: Collection[str] = ()
) -> Iterator[Tie]:
    """Yield the groups that the VM lists in the placement field `rule`.

    :param going: UUIDs of VMs that will follow this VM. Their current nodes are ignored.
    """
    for name in getattr(vm.spec.placement, rule):
        group = Group(rule, vm.owner, name)
        others = {}
        for node, uuids in state.groups.get(group, _NOWHERE).items():
            if found := [uuid for uuid in uuids if uuid != vm.uuid and uuid not in going]:
                others[node] = found
        yield Tie(group, others)


_NOWHERE: Mapping[str, Collection[str]] = {}


def going_with(state: ClusterState, part_of: str | UnsetType) -> frozenset[str]:
    """Return the UUIDs of the VMs that a batch operation has yet to migrate.

    These VMs follow the VMs that have already migrated. The set is empty if the operation does not
    exist.
    """
    operation = state.operations.get(part_of or "")
    steps = () if operation is None or operation.plan is UNSET else operation.plan.steps
    return frozenset(step.vm for step in steps if step.state is not StepState.DONE)


def bounds(state: ClusterState, vm: VmRecord, going: Collection[str] = ()) -> Bounds:
    """Return the nodes that the VM's placement groups allow."""
    if vm.spec.placement == _NONE:
        return _FREE
    off: set[str] = set()
    for name in vm.spec.placement.apart:
        group = Group("apart", vm.owner, name)
        # The group may span many nodes. Only on the VM's own node can the VM be the sole member, so
        # only that node needs a closer check.
        found = set(state.groups.get(group, _NOWHERE))
        off |= {node for node in found if node != vm.node or _others_at(state, vm, group, node)}
    only: frozenset[str] | None = None
    for tie in _together(state, vm, going):
        only = frozenset(tie.others) if only is None else only & tie.others.keys()
    return Bounds(frozenset(off), only)


def _others_at(state: ClusterState, vm: VmRecord, group: Group, node: str) -> list[str]:
    """Return the UUIDs of the group's other VMs on `node`."""
    uuids = state.groups.get(group, _NOWHERE).get(node, ())
    return [uuid for uuid in uuids if uuid != vm.uuid]


def _together(state: ClusterState, vm: VmRecord, going: Collection[str]) -> Iterator[Tie]:
    """Yield the VM's affinity groups, with the current and home nodes of their other VMs.

    If the VM's own node is cordoned, group members on that node are ignored: they must leave too,
    and will follow this VM.
    """
    left = vm.node if vm.node in state.cordons else ""
    for tie in ties(state, vm, "together", going):
        others = {node: uuids for node, uuids in tie.others.items() if node != left}
        found = [state.vms.get(uuid) for uuids in others.values() for uuid in uuids]
        homes = {member.home for member in found if member is not None and member.home is not UNSET}
        if others:
            yield Tie(tie.group, dict.fromkeys(homes, ()) | others)


def company(state: ClusterState, vm: VmRecord, going: Collection[str] = ()) -> list[VmRecord]:
    """Return the VMs on the same node that will follow this VM to another node."""
    emptied = vm.node in state.cordons
    neighbours = {
        uuid for tie in ties(state, vm, "together") for uuid in tie.others.get(vm.node, ())
    }
    following = (state.vms.get(uuid) for uuid in neighbours if emptied or uuid in going)
    return [member for member in following if member is not None]


def why_not_at(state: ClusterState, vm: VmRecord, node: str, going: Collection[str] = ()) -> str:
    """Return which group and VMs keep the VM off `node`, or '' if the node is allowed."""
    if vm.spec.placement == _NONE:
        return ""
    for name in vm.spec.placement.apart:
        group = Group("apart", vm.owner, name)
        if others := _others_at(state, vm, group, node):
            return _keeps_off(state, vm, Tie(group, {node: others}), node)
    for tie in _together(state, vm, going):
        if node not in tie.others:
            return _keeps_on(state, vm, tie)
    return ""


def check(
    state: ClusterState, command: Command, vm: VmRecord, node: str, going: Collection[str] = ()
) -> None:
    """Check that the VM's placement groups still allow `node`.

    :raises Refused: CONFLICT if another VM was placed meanwhile and now excludes the node.
    """
    if command.level >= PLACEMENT_LEVEL and (why := why_not_at(state, vm, node, going)):
        raise Refused(Code.CONFLICT, why, field="spec.placement")


def why_nowhere(state: ClusterState, vm: VmRecord, going: Collection[str] = ()) -> str:
    """Return why the VM's groups exclude every node, or '' if some node is allowed."""
    off, only = bounds(state, vm, going)
    left = frozenset(state.nodes) if only is None else only
    if left - off or (only is None and not off):
        return ""
    reasons = [_keeps_on(state, vm, tie) for tie in _together(state, vm, going)]
    for node in sorted(left)[:NAMED_MAX]:
        tie = next(candidate for candidate in ties(state, vm, "apart") if node in candidate.others)
        reasons.append(_keeps_off(state, vm, tie, node))
    more = f", and likewise for {len(left)} more nodes" if len(left) > NAMED_MAX else ""
    remedy = "add a node, or make it prefer_apart" if only is None else "take it out of one of them"
    return f"{'; '.join(reasons)}{more}: {remedy}"


def _keeps_off(state: ClusterState, vm: VmRecord, tie: Tie, node: str) -> str:
    return f"{_keeps(vm, tie)} off {_place(state, tie, node)}"


def _keeps_on(state: ClusterState, vm: VmRecord, tie: Tie) -> str:
    places = [_place(state, tie, node) for node in sorted(tie.others)[:NAMED_MAX]]
    return f"{_keeps(vm, tie)} on {', or '.join(places)}"


def _keeps(vm: VmRecord, tie: Tie) -> str:
    return f"placement.{tie.group.rule} {tie.group.name} keeps VM {vm.name}"


def _place(state: ClusterState, tie: Tie, node: str) -> str:
    """Describe a node and the group's VMs on it, for an error message."""
    if not tie.others[node]:
        return f"node {node}, which is their home"
    # A VM may be placed but not committed yet: see blixard.services.base.pending_placements.
    found = (state.vms.get(uuid) for uuid in tie.others[node])
    names = sorted("a new VM" if vm is None else vm.name for vm in found)
    more = len(names) - NAMED_MAX
    named = ", ".join(names[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
    return f"node {node}, which has {named}"
