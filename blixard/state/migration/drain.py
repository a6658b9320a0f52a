"""Rules for batch operations: draining a node, moving its VMs back, and rebalancing.

The leader drives these operations, and leadership can change at any moment. A new leader must find
a consistent state, so related changes are made by a single command:

- The command that begins a migration also marks that VM's step in the plan as running.
- The command that cancels an operation also prevents further steps.
- The command that completes a drain also checks that no guest runs on the node.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.operation import (
    ENDED,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
)
from blixard.model.placement import NodeState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState
from blixard.state.ha import host_failures
from blixard.state.legacy_messages import stored_message
from blixard.state.outcome import Refused
from blixard.state.placement import cordons
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from blixard.state.tables.operations import add, put

RuleResult = tuple[ClusterState, str]
_S = OperationState

ACTIVE_STATES = frozenset({_S.PREPARING, _S.TRANSFERRING})
"""The states of an unfinished batch operation: before and after its first migration begins."""


def active_batch(state: ClusterState) -> OperationRecord | None:
    """Return the unfinished batch operation. There is at most one."""
    found = (
        operation
        for operation in state.operations.values()
        if operation.plan is not UNSET and not operation.ended
    )
    return next(found, None)


def node_state(state: ClusterState, node: str) -> NodeState:
    """Return whether a node is active, cordoned, draining or drained."""
    if node not in state.cordons:
        return NodeState.ACTIVE
    operation = active_batch(state)
    if (
        operation is not None
        and operation.kind is OperationKind.DRAIN_NODE
        and operation.source == node
    ):
        return NodeState.DRAINING
    return NodeState.CORDONED if cordons.possibly_running_vms(state, node) else NodeState.DRAINED


def is_cleanly_drained(state: ClusterState, node: str) -> bool:
    """Return whether a node is drained, and no VM has failed over from it since it was cordoned."""
    return node_state(state, node) is NodeState.DRAINED and not any(
        has_failed_over(vm, node, since_ms=state.cordons[node].since_ms)
        for vm in state.vms.values()
    )


def has_failed_over(vm: VmRecord, source: str, *, since_ms: int) -> bool:
    """Return whether the VM's latest failover was from `source`, and later than `since_ms`."""
    recovery = vm.recovery
    return recovery is not UNSET and recovery.source == source and recovery.at_ms > since_ms


def begin(state: ClusterState, command: c.Command, body: c.BeginPlan) -> RuleResult:
    """Begin a batch operation, unless another is in progress."""
    new = body.operation
    if new.plan is UNSET:
        raise Refused(Code.INVALID_ARGUMENT, "a batch operation requires a plan")
    if new.plan.at_once < 1:
        raise Refused(
            Code.INVALID_ARGUMENT, "a batch operation must handle at least one VM at a time"
        )
    if new.id in state.operations:
        raise Refused(
            Code.CONFLICT, f"operation ID {new.id} is already in use: generate another ID"
        )
    if (other := active_batch(state)) is not None:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"operation {other.id} ({other.kind}) is in progress: wait for it to end, or cancel it",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    if new.kind is OperationKind.DRAIN_NODE:
        state = _cordon_for_drain(state, command, new)
        if left := _vm_without_step(state, new.source, new.plan):
            raise Refused(Code.CONFLICT, f"VM {left} was placed on {new.source} concurrently")
    elif body.uncordon:
        state = cordons.lift_cordon(state, new.target)
    new = replace(
        new,
        state=_S.PREPARING,
        principal=command.principal,
        created_at_ms=state.clock_ms,
        since_ms=state.clock_ms,
    )
    return add(state, new), new.id


def _cordon_for_drain(
    state: ClusterState, command: c.Command, operation: OperationRecord
) -> ClusterState:
    """Cordon the node that is to be drained.

    If the node is already cordoned, that cordon is kept, even if the drain is later cancelled.
    """
    if operation.source in state.cordons:
        return state
    state, _ = cordons.cordon(
        state, command, c.CordonNode(node=operation.source, reason=operation.message)
    )
    cordon = replace(state.cordons[operation.source], operation=operation.id)
    return replace(state, cordons=state.cordons.insert(operation.source, cordon))


def _vm_without_step(state: ClusterState, node: str, plan: PlanRecord) -> str:
    """Return the name of a VM that must leave the node but has no step in the plan, or ''."""
    planned = {step.vm for step in plan.steps}
    return next((vm.name for vm in vms_needing_step(state, node) if vm.uuid not in planned), "")


def vms_needing_step(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the node's VMs that need a drain step, sorted by name.

    VMs that are already shutting down or being deleted need no step. The drain just waits for them.
    The same holds for the VM of a restore drill, which the cordon cancels.
    """
    return [
        vm
        for vm in cordons.possibly_running_vms(state, node)
        if cordons.is_on(vm) and not vm.deleting
        if not (vm.drill and state.level >= ACTIVITIES_LEVEL)
    ]


def with_step_running(state: ClusterState, migration: OperationRecord) -> ClusterState:
    """Mark the batch step of a new migration as running, and return the new cluster state.

    :raises Refused: CONFLICT if the step cannot begin yet, or can no longer begin.
    """
    operation = state.operations.get(migration.part_of or "")
    if (
        operation is None
        or operation.plan is UNSET
        or operation.ended
        or operation.cancel is not UNSET
    ):
        raise Refused(Code.CONFLICT, f"operation {migration.part_of} no longer starts migrations")
    steps = operation.plan.steps
    running = sum(step.state is StepState.RUNNING for step in steps)
    candidates = (
        index
        for index, step in enumerate(steps)
        if step.vm == migration.vm and step.moves and step.state is StepState.WAITING
    )
    index = next(candidates, None)
    if index is None or running >= operation.plan.at_once:
        raise Refused(Code.CONFLICT, f"VM {migration.name} is not next in operation {operation.id}")
    step = replace(
        steps[index],
        state=StepState.RUNNING,
        way=PlannedWay(migration.way.value),
        target=migration.target,
        operation=migration.id,
    )
    return put(state, _with_steps(state, operation, _S.TRANSFERRING, {index: step}))


def advance(state: ClusterState, command: c.Command, body: c.AdvancePlan) -> RuleResult:
    """Record the leader's progress on a batch operation."""
    old = state.operations.get(body.id)
    if old is None or old.plan is UNSET:
        raise Refused(
            Code.NOT_FOUND,
            f"there is no operation {body.id}",
            field="id",
            reason=Reason.OPERATION_NOT_FOUND,
        )
    if old.ended or old.turns != body.turn:
        raise Refused(Code.CONFLICT, f"operation {old.id} advanced concurrently")
    if body.state not in ACTIVE_STATES | ENDED:
        raise Refused(Code.INVALID_ARGUMENT, f"operation {old.id} cannot enter state {body.state}")
    new = replace(_with_steps(state, old, body.state, body.steps), message=body.message)
    for index, step in body.steps.items():
        before = old.plan.steps[index] if index < len(old.plan.steps) else None
        if step.state is StepState.RUNNING and (before is None or before.state is not step.state):
            state = _apply_power_step(state, step, body.stop_timeout_seconds)
    if body.state is _S.COMPLETED and new.kind is OperationKind.DRAIN_NODE:
        if left := remaining_vms(state, new):
            raise Refused(Code.CONFLICT, f"VM {left[0].name} is on {new.source} again")
    elif body.state is _S.CANCELLED and new.kind is OperationKind.DRAIN_NODE:
        state = _undo_drain(state, new)
    return put(state, new), new.id


def _apply_power_step(
    state: ClusterState, step: StepRecord, stop_timeout_seconds: int
) -> ClusterState:
    """Return the state in which the step's VM is set to start or to shut down."""
    vm = state.vms.get(step.vm)
    if vm is None or vm.deleting or vm.moving is not UNSET:
        raise Refused(Code.CONFLICT, f"VM {step.name} was changed concurrently")
    if step.way is PlannedWay.START:
        if reason := cordons.cordon_message(state, vm.node):
            raise Refused(Code.FAILED_PRECONDITION, reason)
        return cordons.with_power(state, vm, Power.RUNNING)
    if step.way is not PlannedWay.SHUT_DOWN:
        raise Refused(
            Code.INVALID_ARGUMENT, f"the step of VM {step.name} starts together with its migration"
        )
    state = cordons.mark_stopped_by_drain(state, vm)
    return cordons.with_power(state, vm, Power.STOPPED, stop_timeout_seconds)


def remaining_vms(state: ClusterState, operation: OperationRecord) -> list[VmRecord]:
    """Return the VMs that keep a drain from completing.

    These are the guests on the node, and the VMs that were already migrating to the node when the
    drain began. Guests that the plan leaves on the node do not count.
    """
    steps = () if operation.plan is UNSET else operation.plan.steps
    stay = {step.vm for step in steps if step.way is PlannedWay.LEAVE}
    on_node = [
        vm for vm in cordons.possibly_running_vms(state, operation.source) if vm.uuid not in stay
    ]
    migrations = [migration for migration in state.operations_sorted() if not migration.ended]
    incoming = [
        state.vms.get(migration.vm)
        for migration in migrations
        if migration.target == operation.source
    ]
    return on_node + [vm for vm in incoming if vm is not None]


def cancel_batch(state: ClusterState, operation: OperationRecord) -> ClusterState:
    """Return the state in which no more steps begin and running migrations are cancelled."""
    steps = () if operation.plan is UNSET else operation.plan.steps
    for step in steps:
        migration = state.operations.get(step.operation or "")
        if migration is not None and not migration.ended and migration.state is not _S.COMPLETING:
            state = put(state, replace(migration, cancel=True))
    return put(state, replace(operation, cancel=True, turn=operation.turns + 1))


def uncordon(state: ClusterState, command: c.Command, body: c.UncordonNode) -> RuleResult:
    """Uncordon a node, start the VMs that its drain shut down, and cancel a drain in progress."""
    if body.node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {body.node}", field="name")
    operation = active_batch(state)
    if (
        operation is not None
        and operation.kind is OperationKind.DRAIN_NODE
        and operation.source == body.node
    ):
        state = cancel_batch(state, operation)
    # Routine maintenance keeps the failures that the host shares with the other hosts.
    if host_failures.is_unstable(state, body.node) or body.node not in state.cordons:
        state = host_failures.without_failures(state, [body.node])
    return cordons.lift_cordon(state, body.node), body.node


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Return the cluster state after a node is removed.

    A batch operation fails if it was draining the node or moving VMs back to the node.
    """
    operation = active_batch(state)
    if operation is None or node not in {operation.source, operation.target}:
        return state
    message = stored_message(state.level, f"{node} was removed from the cluster")
    failed = replace(operation, state=_S.FAILED, since_ms=state.clock_ms, message=message)
    return put(cancel_batch(state, operation), replace(failed, turn=operation.turns + 1))


def _undo_drain(state: ClusterState, operation: OperationRecord) -> ClusterState:
    """Return the state after a cancelled drain.

    The node is uncordoned if the drain cordoned it, and the VMs that the drain shut down start.
    """
    cordon = state.cordons.get(operation.source)
    if cordon is None:
        return state  # The node was uncordoned, which already started the VMs.
    if cordon.operation == operation.id:
        return cordons.lift_cordon(state, operation.source)
    steps = () if operation.plan is UNSET else operation.plan.steps
    shut_down = {step.vm for step in steps if step.way is PlannedWay.SHUT_DOWN}
    return cordons.restart_stopped_vms(
        state, operation.source, shut_down & set(cordon.stopped or ())
    )


def _with_steps(
    state: ClusterState,
    operation: OperationRecord,
    new_state: OperationState,
    changed: Mapping[int, StepRecord],
) -> OperationRecord:
    """Return the operation with the `changed` steps, keyed by position, replaced or appended.

    The operation's `turn` counter increases, so that `advance` refuses commands that were built
    before this change.

    :raises Refused: INVALID_ARGUMENT for a position that is out of range.
    """
    assert operation.plan is not UNSET
    steps = list(operation.plan.steps)
    for index, step in sorted(changed.items()):
        if not 0 <= index <= len(steps):
            raise Refused(Code.INVALID_ARGUMENT, f"operation {operation.id} has no step {index}")
        steps[index : index + 1] = [step]
    return replace(
        operation,
        state=new_state,
        turn=operation.turns + 1,
        plan=replace(operation.plan, steps=tuple(steps)),
        since_ms=operation.since_ms if new_state is operation.state else state.clock_ms,
    )
