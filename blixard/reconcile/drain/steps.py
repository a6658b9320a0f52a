"""Tracks the steps of a batch operation and decides how the next step begins. Pure.

A step that cannot begin now is *blocked*. The obstacle is either transient, such as a pending power
change of the VM, or possibly permanent, such as a lack of capacity on every node.

A batch operation drains a node by evacuating its VMs, moves those VMs back afterwards, or
rebalances the load between nodes. The operation has one *step* for each VM.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepRecord,
    StepState,
    Unmovable,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.migration.deadlines import active_migrations, wait_message
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.migration.drain import vms_needing_step
from blixard.state.placement.cordons import cordon_message, is_on

ATTEMPTS_MAX = 3
"""A VM's step is given up after this many failed migrations."""


class ConcurrencyLimits(NamedTuple):
    """Limits on concurrent migrations, for one node (in or out) and for the cluster.

    0 means unlimited.
    """

    node: int = 0
    cluster: int = 0


UNLIMITED = ConcurrencyLimits()


@dataclass(frozen=True, kw_only=True)
class LeaderInputs:
    """The leader's inputs besides the replicated state.

    `age_ms` is the time on the cluster-wide monotonic clock that deadlines refer to.
    `blocked_seconds` is how long no step could begin. `refusals` maps a VM's UUID to the reason why
    its step was recently refused; such a step is not retried for a while. `stop_timeout_seconds` is
    how long a guest may take to shut down. `stalled_seconds` is how long no step has changed and no
    migration has made progress.
    """

    age_ms: int
    blocked_seconds: float = 0.0
    limits: ConcurrencyLimits = UNLIMITED
    refusals: Mapping[str, str] = field(default_factory=dict)
    stop_timeout_seconds: int = 0
    stalled_seconds: float = 0.0


class MigrationCounts(NamedTuple):
    """The number of active migrations: in total, by source node and by target node."""

    total: int
    outgoing: Counter[str]
    incoming: Counter[str]


def count_migrations(state: ClusterState) -> MigrationCounts:
    """Count the active migrations.

    Migrations that have missed a deadline are omitted, because they send no data.
    """
    migrations = [active for active in active_migrations(state) if active.overdue is UNSET]
    return MigrationCounts(
        len(migrations),
        Counter(migration.source for migration in migrations),
        Counter(migration.target for migration in migrations),
    )


class Blocker(NamedTuple):
    """Why a step cannot begin now. `is_transient` means that the obstacle will clear."""

    reason: str
    is_transient: bool = False


def refresh_step(state: ClusterState, operation: OperationRecord, step: StepRecord) -> StepRecord:
    """Return the step, updated from the current state of its VM and its migration."""
    vm = state.vms.get(step.vm)
    if step.state in {StepState.DONE, StepState.FAILED}:
        return step
    if vm is not None and (failover := _failover_reason(state, operation, step, vm)):
        return replace(step, state=StepState.FAILED, reason=failover)
    if step.state is StepState.RUNNING:
        if step.moves:
            return _refresh_migration_step(state, operation, step)
        return _refresh_power_step(state, operation, step, vm)
    if vm is None or vm.deleting:
        return replace(step, state=StepState.DONE, reason="the VM was deleted")
    if step.way is PlannedWay.LEAVE:
        return replace(step, state=StepState.DONE)
    if _has_arrived(operation, step, vm):
        return replace(step, state=StepState.DONE, target=vm.node)
    if step.way is PlannedWay.START and is_on(vm):
        return replace(step, state=StepState.DONE, reason="the VM is running")
    drained = operation.kind is OperationKind.DRAIN_NODE and step.way is not PlannedWay.OFFLINE
    if drained and not is_on(vm) and vm.settled:
        return replace(step, state=StepState.DONE, target="", reason="the VM is stopped")
    return step


def has_migrated(state: ClusterState, step: StepRecord) -> bool:
    """Return whether the step's latest migration has completed."""
    migration = state.operations.get(step.operation or "")
    return migration is not None and migration.state is OperationState.COMPLETED


def _failover_reason(
    state: ClusterState, operation: OperationRecord, step: StepRecord, vm: VmRecord
) -> str:
    """Describe the failover that took the VM to the step's destination; '' if there was none."""
    if vm.recovery is UNSET or vm.recovery.at_ms <= operation.created_at_ms:
        return ""
    if not _has_arrived(operation, step, vm) or has_migrated(state, step):
        return ""
    return (
        f"the VM failed over from {vm.recovery.source} to {vm.node}, so the guest has lost its "
        "memory and possibly its latest writes"
    )


def _has_arrived(operation: OperationRecord, step: StepRecord, vm: VmRecord) -> bool:
    """Return whether the VM has reached the step's destination: for a drain, any other node."""
    if vm.moving is not UNSET:
        return False
    if operation.kind is OperationKind.DRAIN_NODE:
        return vm.node != operation.source
    return step.moves and vm.node == step.target


def _refresh_migration_step(
    state: ClusterState, operation: OperationRecord, step: StepRecord
) -> StepRecord:
    """Return the updated step for a migration that is running or has ended."""
    migration = state.operations.get(step.operation or "")
    waiting_step = replace(step, state=StepState.WAITING)
    if migration is None:
        return waiting_step
    if not migration.ended:
        return step
    if migration.state is OperationState.COMPLETED:
        if step.way is PlannedWay.LIVE and migration.way is MigrationWay.RESTART:
            why = (
                f"the guest was restarted on {migration.target}, because {migration.source} failed "
                "during the switchover"
            )
            return replace(step, state=StepState.FAILED, reason=why)
        return replace(step, state=StepState.DONE)
    if migration.state is OperationState.CANCELLED:
        if operation.cancel is UNSET and migration.cancel is not UNSET:
            return replace(step, state=StepState.FAILED, reason="the VM's migration was cancelled")
        # A request for the VM, such as a stop, cancelled the migration. Try again afterwards.
        return waiting_step
    attempts = (step.attempts or 0) + 1
    retried_step = replace(waiting_step, attempts=attempts, reason=migration.message)
    return (
        retried_step
        if attempts < ATTEMPTS_MAX
        else give_up_step(state, operation, retried_step, migration.message)
    )


def _refresh_power_step(
    state: ClusterState, operation: OperationRecord, step: StepRecord, vm: VmRecord | None
) -> StepRecord:
    """Return the updated step for a VM that was told to stop or start."""
    if vm is None or vm.deleting:
        return replace(step, state=StepState.DONE, reason="the VM was deleted")
    if not vm.settled:
        return step
    if is_on(vm) is (step.way is PlannedWay.START):
        return replace(step, state=StepState.DONE)
    why = vm.report.message or f"the VM is {vm.state.value}"
    return replace(step, state=StepState.FAILED, reason=why)


def step_stall_reason(state: ClusterState, step: StepRecord) -> str:
    """Return why a running step may never end, or ''.

    Either its migration waits for a node, or the VM's node is unreachable.
    """
    migration = state.operations.get(step.operation or "")
    if migration is not None and (waiting := wait_message(state, migration)):
        return waiting
    vm = state.vms.get(step.vm)
    return "" if vm is None else unreachable_reason(state, vm.node)


def abandon_step(
    state: ClusterState, operation: OperationRecord, step: StepRecord, reason: str
) -> StepRecord:
    """End a step without waiting further. A drain step is done if its VM has left the node."""
    vm = state.vms.get(step.vm)
    has_left = operation.kind is OperationKind.DRAIN_NODE and (
        vm is None or vm.node != operation.source
    )
    return replace(step, state=StepState.DONE if has_left else StepState.FAILED, reason=reason)


def give_up_step(
    state: ClusterState, operation: OperationRecord, step: StepRecord, reason: str
) -> StepRecord:
    """Return the step for a VM that cannot migrate, according to the plan's `unmovable` setting."""
    assert operation.plan is not UNSET
    unmovable = operation.plan.unmovable
    source_reachable = not unreachable_reason(state, operation.source)
    if operation.kind is not OperationKind.DRAIN_NODE or not step.moves or not source_reachable:
        unmovable = Unmovable.REFUSE
    if unmovable is Unmovable.REFUSE:
        return replace(step, state=StepState.FAILED, reason=reason)
    way = PlannedWay.SHUT_DOWN if unmovable is Unmovable.SHUT_DOWN else PlannedWay.LEAVE
    return replace(
        step, way=way, target="", state=StepState.WAITING, operation=UNSET, reason=reason
    )


def late_arrival_steps(state: ClusterState, operation: OperationRecord) -> list[StepRecord]:
    """Return new steps for guests that appeared on the node after its drain was planned.

    An older migration may have brought them, or they were started directly on the host.
    """
    assert operation.plan is not UNSET
    if operation.kind is not OperationKind.DRAIN_NODE:
        return []
    covered_vms = {
        step.vm
        for step in operation.plan.steps
        if step.state is not StepState.DONE or step.way is PlannedWay.LEAVE
    }
    arrived = [vm for vm in vms_needing_step(state, operation.source) if vm.uuid not in covered_vms]
    new = [StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE) for vm in arrived]
    if not state.policies:
        return new
    why = (
        "the VM arrived after the drain was planned, and policies must authorize each migration: "
        "drain the node again"
    )
    return [replace(step, state=StepState.FAILED, reason=why) for step in new]


def begin_step(
    state: ClusterState,
    operation: OperationRecord,
    index: int,
    inputs: LeaderInputs,
    active: MigrationCounts,
) -> c.Body | Blocker:
    """Return the command that begins a step, or the reason why the step is blocked."""
    assert operation.plan is not UNSET
    step = operation.plan.steps[index]
    vm = state.vms[step.vm]
    if vm.uuid in inputs.refusals:
        return Blocker(inputs.refusals[vm.uuid])
    # Checked first, because a transient obstacle never clears while the VM's node is unreachable.
    if reason := unreachable_reason(state, vm.node):
        return Blocker(reason)
    if reason := vm_activities.wait_reason(state, vm, Action.DRAIN):
        return Blocker(reason, is_transient=True)
    if step.moves:
        return _begin_migration(state, operation, step, vm, inputs.limits, active)
    if step.way is PlannedWay.START and (reason := cordon_message(state, vm.node)):
        return Blocker(reason)
    # Wait for a pending power request, such as a user's stop. VMs that a drain shuts down are
    # started again when the node is uncordoned. If the drain shut this VM down now, the uncordon
    # would start a VM that the user wants stopped.
    if not vm.settled:
        return Blocker(f"VM {vm.name} is {vm.state}", is_transient=True)
    return c.AdvancePlan(
        id=operation.id,
        state=OperationState.TRANSFERRING,
        turn=operation.turns,
        steps={index: replace(step, state=StepState.RUNNING)},
        message=operation.message,
        stop_timeout_seconds=inputs.stop_timeout_seconds,
    )


def _begin_migration(
    state: ClusterState,
    operation: OperationRecord,
    step: StepRecord,
    vm: VmRecord,
    limits: ConcurrencyLimits,
    active: MigrationCounts,
) -> c.Body | Blocker:
    """Plan the migration to the step's target.

    A drain chooses another target if the planned one is no longer suitable, or if a migration to it
    has failed.
    """
    if limits.cluster and active.total >= limits.cluster:
        return Blocker(
            f"{active.total} migrations are already in progress in the cluster", is_transient=True
        )
    if limits.node and active.outgoing[vm.node] >= limits.node:
        return Blocker(
            f"VM {vm.name} is queued behind other migrations from {vm.node}", is_transient=True
        )
    incoming = active.incoming.items()
    busy_targets = frozenset(
        node for node, count in incoming if limits.node and count >= limits.node
    )
    forbidden = frozenset(step.barred or ())
    request = MigrationRequest(
        vm=vm.name,
        target=step.target,
        offline=step.way is PlannedWay.RESTART,
        force=operation.plan is not UNSET and operation.plan.force,
        parent_operation=operation.id,
    )
    if operation.kind is not OperationKind.DRAIN_NODE:
        if step.target in busy_targets:
            return Blocker(
                f"VM {vm.name} is queued behind other migrations to {step.target}",
                is_transient=True,
            )
        return _try_plan_migration(state, request)
    failed = _failed_targets(state, operation, vm) if step.attempts else frozenset[str]()
    if step.target and step.target not in busy_targets | failed:
        result = _try_plan_migration(state, request)
        if not isinstance(result, Blocker) or result.is_transient:
            return result
    for avoided in dict.fromkeys((busy_targets | failed, busy_targets)):
        result = _try_plan_migration(
            state, dataclasses.replace(request, target="", excluded_nodes=forbidden | avoided)
        )
        if not isinstance(result, Blocker) or result.is_transient or not avoided:
            return result
    result = _try_plan_migration(
        state, dataclasses.replace(request, target="", excluded_nodes=forbidden)
    )
    if isinstance(result, Blocker):
        return result
    return Blocker(
        f"VM {vm.name} is queued behind other migrations to {result.operation.target}",
        is_transient=True,
    )


def _try_plan_migration(
    state: ClusterState, request: MigrationRequest
) -> c.BeginMigration | Blocker:
    """Return the command for a migration, or the reason why it is blocked."""
    try:
        return plan_migration(state, request)
    except BlixardError as error:
        return Blocker(error.message, is_transient=error.retry_after is not None)


def _failed_targets(
    state: ClusterState, operation: OperationRecord, vm: VmRecord
) -> frozenset[str]:
    """Return the targets to which this operation has failed to migrate the VM."""
    return frozenset(
        migration.target
        for migration in state.operations.values()
        if migration.part_of == operation.id
        and migration.vm == vm.uuid
        and migration.state is OperationState.FAILED
    )
