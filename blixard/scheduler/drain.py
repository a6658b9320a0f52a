"""From a state and the wish to empty a node to the plan for its VMs. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, Unmovable
from blixard.model.record import VmRecord
from blixard.scheduler import replica_warnings
from blixard.scheduler.replica_warnings import named
from blixard.scheduler.several import (
    NAMED,
    Planned,
    Terms,
    check_node,
    hardest,
    moved,
    operation,
    staying,
)
from blixard.scheduler.supposed import at_rest, supposed, with_vm_on
from blixard.state.capacity import load
from blixard.state.cluster import ClusterState
from blixard.state.cordons import is_on
from blixard.state.silence import why_unknown


def leaving(state: ClusterState, node: str, *, all_vms: bool = False) -> list[VmRecord]:
    """The VMs that a drain moves away, those on their way to the node among them, as they will be
    then: the largest first, since they are the hardest to place, and those that do not return.

    :param all_vms: those that are off, too.
    """
    coming = [
        state.vms[one.vm]
        for one in state.operations.values()
        if not one.ended and one.target == node and one.vm in state.vms
    ]
    found = {vm.uuid: vm for vm in (*state.vms_on(node), *coming) if not vm.deleting}
    gone = (at_rest(vm) for vm in found.values() if all_vms or is_on(vm))
    return sorted(gone, key=hardest)


def plan_drain(
    state: ClusterState,
    node: str,
    terms: Terms,
    *,
    unmovable: Unmovable = Unmovable.REFUSE,
    all_vms: bool = False,
    reason: str = "",
) -> Planned:
    """How a node is emptied. It is cordoned, and no more, where no VM is to go.

    :raises BlixardError: where a VM cannot go and `unmovable` is REFUSE: why, for each.
    """
    check_node(state, node)
    if why := why_unknown(state, node):
        why = f"{why}: its VMs cannot leave without it"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    vms = leaving(state, node, all_vms=all_vms)
    remains = (*_of_those_off(state, node, all_vms), *replica_warnings.on_cordon(state, node))
    if not vms:
        there = node in state.cordons
        return Planned(None if there else c.CordonNode(node=node, reason=reason), remains)
    now, steps, stuck = supposed(state, vms, emptied=node), [], []
    for vm in vms:
        now = with_vm_on(now, vm, node)
        try:
            step, now = moved(now, vm, "", terms)
        except BlixardError as error:
            stuck.append(_about(vm, error))
            step = staying(vm, unmovable, error.message)
        steps.append(step)
    if stuck and unmovable is Unmovable.REFUSE:
        raise _refused(node, stuck)
    one = operation(OperationKind.DRAIN_NODE, steps, terms, unmovable)
    notes = (*remains, *replica_warnings.on_plan(state, steps), *_without_one_more(now, node))
    one = replace(one, source=node, message=reason, notes=notes)
    return Planned(c.BeginPlan(operation=one), notes)


def _about(vm: VmRecord, error: BlixardError) -> str:
    """Why a VM cannot move, with its name: all nodes may have the same reason, without it."""
    has_name = f"VM {vm.name} " in f"{error.message} "
    return error.message if has_name else f"VM {vm.name}: {error.message}"


def _refused(node: str, stuck: list[str]) -> BlixardError:
    more = f"; and {len(stuck) - NAMED} more VMs" if len(stuck) > NAMED else ""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"node {node} cannot be emptied, and nothing has begun: {'; '.join(stuck[:NAMED])}{more}",
        field="unmovable",
    )


def _of_those_off(state: ClusterState, node: str, all_vms: bool) -> Iterator[str]:
    off = [vm.name for vm in state.vms_on(node) if not is_on(vm)]
    if off and not all_vms:
        stay = "is off, and stays" if len(off) == 1 else "are off, and stay"
        yield f"{named(off)} {stay} there"


def _without_one_more(after: ClusterState, node: str) -> Iterator[str]:
    """A warning where the VMs of one more node would find no room while this one is away.

    It goes by the sums of memory: whether each VM fits is known when it has to.
    """
    others = [one for one in after.nodes if one != node and one not in after.cordons]
    if len(others) < 2:
        return  # everybody knows that
    loads = {one: load(after, one) for one in others}
    free = {one: max(0, has.most_memory_mib - has.memory_mib) for one, has in loads.items()}
    fullest = max(others, key=lambda one: (loads[one].memory_mib + free[one], one))
    taken_mib, left_mib = loads[fullest].memory_mib, sum(free.values()) - free[fullest]
    if taken_mib > left_mib:
        yield (
            f"while node {node} is away, the guests of node {fullest} would not fit elsewhere: "
            f"they take {taken_mib} MiB, and the other nodes have {left_mib} MiB left"
        )
