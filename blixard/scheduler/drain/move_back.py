"""Plans the migrations that bring VMs back to a node after a drain. Pure."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, PlannedWay, StepState, Unmovable
from blixard.model.record import VmRecord
from blixard.model.requests import Returning
from blixard.scheduler.drain.batch import (
    Planned,
    Terms,
    check_node,
    hardest,
    moved,
    operation,
    staying,
)
from blixard.scheduler.placement import replica_warnings
from blixard.scheduler.what_if import at_rest, supposed, with_vm_on
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown
from blixard.state.placement.cordons import lifted, why_cordoned


def due_back(state: ClusterState, node: str, which: Returning) -> list[VmRecord]:
    """Return the VMs to migrate back, in settled form; VMs with this home node come first."""
    found = {vm.uuid: vm for vm in state.vms.values() if vm.home == node}
    if which is Returning.ALL:
        drains = (
            drain
            for drain in reversed(state.operations_sorted())
            if drain.kind is OperationKind.DRAIN_NODE and drain.source == node and drain.ended
        )
        last = next(drains, None)
        for step in () if last is None or last.plan is UNSET else last.plan.steps:
            vm = state.vms.get(step.vm)
            if step.state is StepState.DONE and vm is not None and vm.home is UNSET:
                found[vm.uuid] = vm
    away = (at_rest(vm) for vm in found.values() if vm.node != node and not vm.deleting)
    return sorted(away, key=lambda vm: (vm.home is UNSET, *hardest(vm)))


def plan_return(
    state: ClusterState,
    node: str,
    terms: Terms,
    which: Returning = Returning.PINNED,
    *,
    uncordon: bool = False,
) -> Planned:
    """Plan the return of a node's VMs. VMs that cannot return keep running and are not an error.

    :param uncordon: whether to uncordon the node as well.
    :raises BlixardError: if the node is cordoned or unreachable.
    """
    check_node(state, node)
    uncordons = uncordon and node in state.cordons
    if uncordons:
        state = lifted(state, node)
    if why := why_cordoned(state, node):
        why = f"{why}: uncordon the node so that its VMs can return"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    if why := why_unknown(state, node):
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    vms = due_back(state, node, which)
    now, steps, stay = supposed(state, vms), [], []
    for vm in vms:
        now = with_vm_on(now, vm, vm.node)
        try:
            step, now = moved(now, vm, node, terms)
        except BlixardError as error:
            stay.append(f"VM {vm.name} stays on node {vm.node}: {error.message}")
            step = staying(vm, Unmovable.LEAVE, error.message)
        steps.append(step)
    if all(step.way is PlannedWay.LEAVE for step in steps):
        return Planned(c.UncordonNode(node=node) if uncordons else None, tuple(stay))
    planned = operation(OperationKind.RETURN_VMS, steps, terms)
    notes = (*stay, *replica_warnings.on_plan(state, steps))
    planned = replace(planned, target=node, notes=notes)
    return Planned(c.BeginPlan(operation=planned, uncordon=uncordons), notes)
