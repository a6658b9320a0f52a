"""Plans the migrations that bring VMs back to a node after a drain. Pure.

A VM's home is the node that the VM returns to after a drain.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepState,
    Unmovable,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import Returning
from blixard.scheduler.drain.batch import (
    BatchOptions,
    BatchPlan,
    build_operation,
    check_node,
    hardest_first_key,
    plan_migration_step,
    unmovable_step,
)
from blixard.scheduler.ha import migration_gap
from blixard.scheduler.placement import replica_warnings
from blixard.scheduler.what_if import as_settled, with_planned_migrations, with_vm_on
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.migration.drain import has_failed_over
from blixard.state.placement.cordons import cordon_message, lift_cordon

REPEAT_WINDOW_MS = 24 * 3600 * 1000
"""A drain that begins this soon after a cancelled or failed drain continues that maintenance."""


def vms_to_return(state: ClusterState, node: str, selection: Returning) -> list[VmRecord]:
    """Return the VMs to migrate back. The VMs whose home is `node` come first.

    With `Returning.ALL`, VMs without a home also return if the node's last drains moved them. Each
    record shows the VM as it will be once its pending changes are done.
    """
    by_uuid = {vm.uuid: vm for vm in state.vms.values() if vm.home == node}
    for drain in _last_drains(state, node) if selection is Returning.ALL else ():
        for step in drain.plan.steps if drain.plan else ():
            vm = state.vms.get(step.vm)
            if vm is None or vm.home is not UNSET:
                continue
            # A migration can complete after its drain has given it up.
            migration = state.operations.get(step.operation or "")
            has_migrated = migration is not None and migration.state is OperationState.COMPLETED
            has_left = step.state is StepState.DONE or has_migrated
            if has_left or has_failed_over(vm, node, since_ms=drain.created_at_ms):
                by_uuid[vm.uuid] = vm
    away = (as_settled(vm) for vm in by_uuid.values() if vm.node != node and not vm.deleting)
    return sorted(away, key=lambda vm: (vm.home is UNSET, *hardest_first_key(vm)))


def _last_drains(state: ClusterState, node: str) -> Iterator[OperationRecord]:
    """Yield the drains of the node's latest maintenance, newest first.

    An earlier drain belongs to that maintenance if the node has stayed cordoned since, or if it was
    an unfinished attempt that was soon repeated. Cancelling a drain also lifts its cordon.
    """
    began_ms = None
    for drain in reversed(state.operations_sorted()):
        if drain.kind is not OperationKind.DRAIN_NODE or drain.source != node or not drain.ended:
            continue
        if began_ms is not None and drain.since_ms < began_ms:
            is_attempt = drain.state is not OperationState.COMPLETED
            if not is_attempt or began_ms - drain.since_ms > REPEAT_WINDOW_MS:
                return
        yield drain
        began_ms = (drain.plan and drain.plan.cordoned_at_ms) or drain.created_at_ms


def plan_return(
    state: ClusterState,
    node: str,
    options: BatchOptions,
    selection: Returning = Returning.PINNED,
    *,
    uncordon: bool = False,
) -> BatchPlan:
    """Plan the return of a node's VMs.

    A VM that cannot return stays on its current node. That causes a warning, not an error.

    :param uncordon: whether to uncordon the node as well.
    :raises BlixardError: if the node is unreachable, or is cordoned and `uncordon` is false.
    """
    check_node(state, node)
    uncordons = uncordon and node in state.cordons
    if uncordons:
        state = lift_cordon(state, node)
    if why := cordon_message(state, node):
        why = f"{why}: uncordon the node so that its VMs can return"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    if why := unreachable_reason(state, node):
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    vms = vms_to_return(state, node, selection)
    planned_state, steps, stay_notes = with_planned_migrations(state, vms), [], []
    for vm in vms:
        planned_state = with_vm_on(planned_state, vm, vm.node)
        try:
            step, planned_state = plan_migration_step(planned_state, vm, node, options)
        except BlixardError as error:
            stay_notes.append(f"VM {vm.name} stays on node {vm.node}: {error.message}")
            step = unmovable_step(vm, Unmovable.LEAVE, error.message)
        steps.append(step)
    if all(step.way is PlannedWay.LEAVE for step in steps):
        return BatchPlan(c.UncordonNode(node=node) if uncordons else None, tuple(stay_notes))
    planned = build_operation(OperationKind.RETURN_VMS, steps, options)
    notes = (
        *stay_notes,
        *replica_warnings.plan_warnings(state, steps),
        *migration_gap.plan_warnings(state, planned, steps),
    )
    planned = replace(planned, target=node, notes=notes)
    return BatchPlan(c.BeginPlan(operation=planned, uncordon=uncordons), notes)
