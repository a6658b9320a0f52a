"""Plans the migrations that drain a node. Pure.

A VM's home is the node that the VM returns to after a drain.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import OperationKind, StepRecord, Unmovable
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.drain.batch import (
    ITEMS_SHOWN,
    BatchOptions,
    BatchPlan,
    build_operation,
    check_node,
    hardest_first_key,
    plan_migration_step,
    unmovable_step,
)
from blixard.scheduler.ha import coverage, migration_gap
from blixard.scheduler.placement import replica_warnings, tcp_paths
from blixard.scheduler.placement.replica_warnings import format_vm_names
from blixard.scheduler.what_if import as_settled, with_planned_migrations, with_vm_on
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason
from blixard.state.placement.capacity import node_capacity
from blixard.state.placement.cordons import is_on


def vms_to_drain(state: ClusterState, node: str, *, all_vms: bool = False) -> list[VmRecord]:
    """Return the VMs that a drain migrates, including VMs that are migrating to the node.

    Each record shows the VM as it will be once its pending changes are done.

    The largest VMs come first because they are hardest to place; among equals, VMs without a home
    node come first.

    :param all_vms: include VMs that are off.
    """
    incoming = [
        state.vms[migration.vm]
        for migration in state.operations.values()
        if not migration.ended and migration.target == node and migration.vm in state.vms
    ]
    # A restore drill ends when its node is cordoned, so its temporary VM need not migrate.
    by_uuid = {
        vm.uuid: vm
        for vm in (*state.vms_on(node), *incoming)
        if not vm_activities.has_effect(vm, Effect.REMOVES_VM)
    }
    leaving = (as_settled(vm) for vm in by_uuid.values() if all_vms or is_on(vm))
    return sorted(leaving, key=hardest_first_key)


def plan_drain(
    state: ClusterState,
    node: str,
    options: BatchOptions,
    *,
    unmovable: Unmovable = Unmovable.REFUSE,
    all_vms: bool = False,
    reason: str = "",
) -> BatchPlan:
    """Plan the drain of a node. If no VM has to leave, the node is only cordoned.

    :raises BlixardError: with the reasons, if a VM cannot migrate and `unmovable` is REFUSE.
    """
    check_node(state, node)
    if why := unreachable_reason(state, node):
        why = f"{why}: VMs cannot migrate from an unreachable node"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    vms = vms_to_drain(state, node, all_vms=all_vms)
    if not vms:
        cordon = None if node in state.cordons else c.CordonNode(node=node, reason=reason)
        return BatchPlan(cordon, *_node_findings(state, node, all_vms, []))
    planned_state, steps, blockers = with_planned_migrations(state, vms, drained_node=node), [], []
    reasons: set[str] = set()
    for vm in vms:
        planned_state = with_vm_on(planned_state, vm, node)
        try:
            step, planned_state = plan_migration_step(planned_state, vm, "", options)
        except BlixardError as error:
            blockers.append(_message_with_vm_name(vm, error))
            reasons.add(error.reason)
            step = unmovable_step(vm, unmovable, error.message)
        steps.append(step)
    if blockers and unmovable is Unmovable.REFUSE:
        raise _drain_error(node, blockers, reasons)
    drain = build_operation(OperationKind.DRAIN_NODE, steps, options, unmovable)
    if drain.plan and node in state.cordons and upgrade_is_finished(state):
        plan = replace(drain.plan, cordoned_at_ms=state.cordons[node].since_ms)
        drain = replace(drain, plan=plan)
    node_warnings, notes = _node_findings(state, node, all_vms, steps)
    warnings = (
        *node_warnings,
        *_locked_target_warnings(state, steps),
        *replica_warnings.plan_warnings(state, steps),
        *migration_gap.plan_warnings(state, drain, steps),
        *tcp_paths.one_way_plan_warnings(state, node, steps),
        *_spare_capacity_warnings(planned_state, node),
    )
    drain = replace(drain, source=node, message=reason, notes=warnings)
    return BatchPlan(c.BeginPlan(operation=drain), warnings, notes)


def _node_findings(
    state: ClusterState, node: str, all_vms: bool, steps: list[StepRecord]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the warnings and the notes about the time that the node is out of service."""
    warnings, notes = [], []
    lock = state.maintenance_lock
    if lock is not None and lock.nodes and node not in lock.nodes:
        warnings.append(
            f"{lock.describe()}: do not take the host of {node} down until that maintenance has "
            "ended"
        )
    elif lock is not None:  # probably the caller's own lock
        notes.append(lock.describe())
    warnings += _stopped_vm_warnings(state, node, all_vms)
    warnings += replica_warnings.cordon_warnings(state, node)
    notes += replica_warnings.kept_replica_notes(state, node)
    findings = notes if coverage.is_routine_drain(state, node) else warnings
    findings += coverage.drain_warnings(state, node, {step.vm: step.target for step in steps})
    return tuple(warnings), tuple(notes)


def _locked_target_warnings(state: ClusterState, steps: list[StepRecord]) -> Iterator[str]:
    locked = () if state.maintenance_lock is None else state.maintenance_lock.nodes
    for target in locked:
        if names := [step.name for step in steps if step.target == target]:
            yield (
                f"only node {target} can take {format_vm_names(names)}, and the owner of the "
                "maintenance lock may take that node down: tell the owner, or wait"
            )


def _message_with_vm_name(vm: VmRecord, error: BlixardError) -> str:
    """Return the error's message, with the VM's name added if the message lacks it."""
    has_name = f"VM {vm.name} " in f"{error.message} ".replace(":", " ")
    return error.message if has_name else f"VM {vm.name}: {error.message}"


def _drain_error(node: str, blockers: list[str], reasons: set[str]) -> BlixardError:
    more = f"; and {len(blockers) - ITEMS_SHOWN} more VMs" if len(blockers) > ITEMS_SHOWN else ""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"node {node} cannot be drained, and no migration was started: "
        f"{'; '.join(blockers[:ITEMS_SHOWN])}{more}",
        field="unmovable",
        reason=Reason.NO_DIRECT_PATH if reasons == {Reason.NO_DIRECT_PATH} else "",
    )


def _stopped_vm_warnings(state: ClusterState, node: str, all_vms: bool) -> Iterator[str]:
    off = [vm.name for vm in state.vms_on(node) if not is_on(vm)]
    if off and not all_vms:
        stay = "is stopped and stays" if len(off) == 1 else "are stopped and stay"
        yield f"{format_vm_names(off)} {stay} on the node"


def _spare_capacity_warnings(after: ClusterState, node: str) -> Iterator[str]:
    """Yield a warning if, after this drain, the cluster could not absorb another node's VMs.

    The estimate compares memory totals; it does not check that each VM fits.
    """
    others = [name for name in after.nodes if name != node and name not in after.cordons]
    if len(others) < 2:
        return  # With at most one node left, the lack of spare capacity is obvious.
    loads = {name: node_capacity(after, name) for name in others}
    free = {name: max(0, usage.most_memory_mib - usage.memory_mib) for name, usage in loads.items()}
    # Losing a node displaces its guests and also removes its free memory from the cluster. The
    # worst case is therefore the node with the largest sum of used and free memory.
    largest = max(others, key=lambda name: (loads[name].memory_mib + free[name], name))
    taken_mib, left_mib = loads[largest].memory_mib, sum(free.values()) - free[largest]
    if taken_mib > left_mib:
        yield (
            f"while node {node} is drained, the guests of node {largest} would not fit on other "
            f"nodes: the guests need {taken_mib} MiB, and the other nodes have {left_mib} MiB free"
        )
