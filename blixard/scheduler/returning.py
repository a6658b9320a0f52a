"""From a state and the wish to have a node's VMs back to the plan for them. Pure."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, PlannedWay, StepState, Unmovable
from blixard.model.record import VmRecord
from blixard.model.requests import Returning
from blixard.scheduler import replica_warnings
from blixard.scheduler.several import (
    Planned,
    Terms,
    check_node,
    hardest,
    moved,
    operation,
    staying,
)
from blixard.scheduler.supposed import at_rest, supposed, with_vm_on
from blixard.state.cluster import ClusterState
from blixard.state.cordons import lifted, why_cordoned
from blixard.state.silence import why_unknown


def due_back(state: ClusterState, node: str, which: Returning) -> list[VmRecord]:
    """The VMs that return to a node, as they will be once they are at rest: those that were put on
    it by name first.
    """
    found = {vm.uuid: vm for vm in state.vms.values() if vm.home == node}
    if which is Returning.ALL:
        drains = (
            one
            for one in reversed(state.operations_sorted())
            if one.kind is OperationKind.DRAIN_NODE and one.source == node and one.ended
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
    """How a node gets its VMs back. That some cannot come is no failure: they run where they are.

    :param uncordon: whether it takes VMs again with that.

    :raises BlixardError: where the node takes no VMs.
    """
    check_node(state, node)
    uncordons = uncordon and node in state.cordons
    if uncordons:
        state = lifted(state, node)
    if why := why_cordoned(state, node):
        why = f"{why}: uncordon it, then its VMs can return"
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
    one = operation(OperationKind.RETURN_VMS, steps, terms)
    notes = (*stay, *replica_warnings.on_plan(state, steps))
    one = replace(one, target=node, notes=notes)
    return Planned(c.BeginPlan(operation=one, uncordon=uncordons), notes)
