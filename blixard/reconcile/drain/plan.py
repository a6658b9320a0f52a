"""Decides the leader's next command for a batch operation. Pure.

Each command is decided on the current state, so a new leader can continue after any command. The
operation's message says what the operation is waiting for.

A batch operation drains a node by evacuating its VMs, moves those VMs back afterwards, or
rebalances the load between nodes. The operation has one *step* for each VM.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepRecord,
    StepState,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.durations import roughly
from blixard.reconcile.drain.steps import (
    Blocker,
    LeaderInputs,
    abandon_step,
    begin_step,
    count_migrations,
    give_up_step,
    has_migrated,
    late_arrival_steps,
    refresh_step,
    step_stall_reason,
)
from blixard.reconcile.migration.deadlines import active_migrations, outlasting
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.migration.drain import remaining_vms

_S = OperationState

BLOCKED_TIMEOUT_SECONDS = 60.0
"""How long a step may stay blocked by an obstacle that could be permanent.

The time counts only while no other step makes progress.
"""
STALLED_SECONDS = 900.0
"""How long an operation may make no progress, even if no obstacle looks permanent.

The guests' shutdown timeout is added to this value. The time is extended while a migration has a
longer deadline, so that a stalled migration expires before the batch operation does.
"""
END_TIMEOUT_SECONDS = 30.0
"""How long an operation that ends early waits for its cancelled migrations to end.

The wait is limited because a migration never ends while its hypervisor hangs.
"""
BLOCKED_TRIES_MAX = 4
"""The maximum number of blocked steps tried in one pass. Each try may evaluate every node."""
ITEMS_SHOWN = 5


class NextStep(NamedTuple):
    """The result of one planning pass.

    `body` is the command to propose, or None if there is nothing to do until the state changes.
    `is_blocked` means that nothing is making progress and the obstacles may be permanent.
    `refusals` maps VM UUIDs to the reasons why the steps tried in this pass cannot begin; the next
    pass tries the other steps.
    """

    body: c.Body | None = None
    is_blocked: bool = False
    refusals: Mapping[str, str] = {}


def plan_next_step(
    state: ClusterState, operation: OperationRecord, inputs: LeaderInputs
) -> NextStep:
    """Return the next command for an unfinished operation."""
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    changed = {
        index: new
        for index, step in enumerate(steps)
        if (new := refresh_step(state, operation, step)) is not step and new != step
    }
    changed |= dict(enumerate(late_arrival_steps(state, operation), start=len(steps)))
    if changed:
        return NextStep(_advance_command(operation, operation.message, changed))
    steps_ended = all(step.state in {StepState.DONE, StepState.FAILED} for step in steps)
    remaining = (
        remaining_vms(state, operation)
        if steps_ended and operation.kind is OperationKind.DRAIN_NODE
        else []
    )
    done = steps_ended and not remaining
    if end := _early_end(state, operation, inputs, done=done):
        return _finish_operation(state, operation, end, inputs)
    if done:
        return NextStep(
            _advance_command(operation, _result_summary(state, operation), state=_S.COMPLETED)
        )
    if steps_ended:
        return _wait_until_drained(state, operation, remaining, inputs)
    return _begin_next_step(state, operation, inputs)


def _wait_until_drained(
    state: ClusterState, drain: OperationRecord, remaining: Iterable[VmRecord], inputs: LeaderInputs
) -> NextStep:
    """Wait for guests that are still stopping or arriving after all steps of a drain are done."""
    vm_list = _join_truncated(f"{vm.name} ({vm.state})" for vm in remaining)
    unreachable = unreachable_reason(state, drain.source)
    why = (
        unreachable
        if unreachable and inputs.blocked_seconds >= BLOCKED_TIMEOUT_SECONDS
        else _stall_reason(state, inputs)
    )
    if why:
        end = _EarlyEnd(_S.FAILED, f"guests are still on {drain.source}: {vm_list}; {why}")
        return _finish_operation(state, drain, end, inputs)
    message = f"waiting for guests to leave {drain.source}: {vm_list}"
    return NextStep(
        _advance_command(drain, f"{message}; {unreachable}" if unreachable else message),
        is_blocked=bool(unreachable),
    )


def _stall_reason(state: ClusterState, inputs: LeaderInputs) -> str:
    """Return a message if the operation has missed its progress deadline, or else ''."""
    stop_seconds = inputs.stop_timeout_seconds
    limit = outlasting(
        STALLED_SECONDS + stop_seconds, state, active_migrations(state), stop_seconds
    )
    return f"no progress for {roughly(limit)}" if inputs.stalled_seconds >= limit else ""


def _begin_next_step(
    state: ClusterState, operation: OperationRecord, inputs: LeaderInputs
) -> NextStep:
    """Begin the first step that can begin, if the concurrency limit allows.

    Steps that shut a VM down come last. This shortens the downtime of those VMs. If the operation
    fails because another VM cannot leave the node, no VM has been shut down needlessly.
    """
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    running = [step for step in steps if step.state is StepState.RUNNING]
    waiting = {index: step for index, step in enumerate(steps) if step.state is StepState.WAITING}
    before_shutdowns = {
        index for index, step in waiting.items() if step.way is not PlannedWay.SHUT_DOWN
    }
    shutdowns = set() if before_shutdowns or any(step.moves for step in running) else waiting.keys()
    blocked: dict[int, Blocker] = {}
    refusals: dict[str, str] = {}
    active_counts = count_migrations(state)
    if len(running) < operation.plan.at_once:
        for index in sorted(before_shutdowns or shutdowns):
            result = begin_step(state, operation, index, inputs, active_counts)
            if not isinstance(result, Blocker):
                return NextStep(result)
            blocked[index] = result
            if not result.is_transient and waiting[index].vm not in inputs.refusals:
                refusals[waiting[index].vm] = result.reason
                if len(refusals) == BLOCKED_TRIES_MAX:
                    break
    if refusals:
        return NextStep(refusals=refusals)
    if stalled := _stall_reason(state, inputs):
        return NextStep(
            _advance_command(
                operation, operation.message, _expired_steps(state, operation, blocked, stalled)
            )
        )
    if running:
        abandoned = {
            index: abandon_step(state, operation, step, why)
            for index, step in enumerate(steps)
            if step.state is StepState.RUNNING and (why := step_stall_reason(state, step))
        }
        stuck = len(abandoned) == len(running)
        if stuck and inputs.blocked_seconds >= BLOCKED_TIMEOUT_SECONDS:
            return NextStep(_advance_command(operation, operation.message, abandoned))
        return NextStep(
            _advance_command(operation, _describe_running_steps(state, running)), is_blocked=stuck
        )
    transient_reasons = [why.reason for why in blocked.values() if why.is_transient]
    if transient_reasons:
        return NextStep(_advance_command(operation, f"waiting: {transient_reasons[0]}"))
    if inputs.blocked_seconds < BLOCKED_TIMEOUT_SECONDS:
        first = next(iter(blocked.values()))
        return NextStep(_advance_command(operation, f"waiting: {first.reason}"), is_blocked=True)
    given_up = {
        index: give_up_step(state, operation, steps[index], why.reason)
        for index, why in blocked.items()
    }
    return NextStep(_advance_command(operation, operation.message, given_up))


def _expired_steps(
    state: ClusterState,
    operation: OperationRecord,
    blocked: Mapping[int, Blocker],
    stall_reason: str,
) -> dict[int, StepRecord]:
    """Return the steps that fail because the operation is stalled, by index in the plan.

    These are the running steps or, if there are none, the blocked steps. A step that was only
    queued behind the running steps does not fail, and can still begin.
    """
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    running = {
        index: abandon_step(state, operation, step, f"{stall_reason}: {_unfinished_reason(step)}")
        for index, step in enumerate(steps)
        if step.state is StepState.RUNNING
    }
    return running or {
        index: replace(steps[index], state=StepState.FAILED, reason=f"{stall_reason}: {why.reason}")
        for index, why in blocked.items()
    }


class _EarlyEnd(NamedTuple):
    """The final state and the reason of an operation that ends early.

    If `cancels_migrations` is set, the operation's running migrations are cancelled too.
    """

    state: OperationState
    reason: str
    cancels_migrations: bool = True


def _early_end(
    state: ClusterState, operation: OperationRecord, inputs: LeaderInputs, *, done: bool
) -> _EarlyEnd | None:
    """Return how the operation must end early, or None if it continues.

    :param done: whether all of the operation's work is finished.
    """
    assert operation.plan is not UNSET
    if operation.cancel is not UNSET:
        return _EarlyEnd(_S.CANCELLED, "cancelled on request")
    failed = [step for step in operation.plan.steps if step.state is StepState.FAILED]
    vm_list = _join_truncated((_describe_failure(state, operation, step) for step in failed), "; ")
    if (
        not done
        and operation.plan.deadline_age_ms
        and inputs.age_ms >= operation.plan.deadline_age_ms
    ):
        late = "the operation did not finish by its deadline"
        return _EarlyEnd(_S.FAILED, "; ".join(filter(None, (late, vm_list))))
    if failed and operation.kind is OperationKind.DRAIN_NODE:
        return _EarlyEnd(_S.FAILED, vm_list, cancels_migrations=False)
    return None


def _describe_failure(state: ClusterState, operation: OperationRecord, step: StepRecord) -> str:
    vm = state.vms.get(step.vm)
    is_on_source = vm is not None and vm.node == operation.source
    outcome = "is still on the node" if is_on_source else "was not migrated"
    return f"VM {step.name} {outcome}: {step.reason}"


def _finish_operation(
    state: ClusterState, operation: OperationRecord, end: _EarlyEnd, inputs: LeaderInputs
) -> NextStep:
    """End the operation once its running migrations have finished or were cancelled.

    Migrations on an unresponsive node or hypervisor are not awaited. Such a migration ends when the
    node or hypervisor responds again.
    """
    assert operation.plan is not UNSET
    running = {
        p: step for p, step in enumerate(operation.plan.steps) if step.state is StepState.RUNNING
    }
    moving = [step for step in running.values() if step.moves]
    for step in moving if end.cancels_migrations else ():
        migration = state.operations.get(step.operation or "")
        if (
            migration is not None
            and migration.cancel is UNSET
            and migration.state is not _S.COMPLETING
        ):
            return NextStep(c.CancelOperation(id=migration.id))
    may_wait = not end.cancels_migrations or inputs.blocked_seconds < END_TIMEOUT_SECONDS
    if may_wait and any(not step_stall_reason(state, step) for step in moving):
        return NextStep(
            _advance_command(operation, f"{end.reason}; {_describe_running_steps(state, moving)}"),
            is_blocked=end.cancels_migrations,
        )
    if running:
        abandoned = {
            index: abandon_step(
                state, operation, step, step_stall_reason(state, step) or _unfinished_reason(step)
            )
            for index, step in running.items()
        }
        return NextStep(_advance_command(operation, operation.message, abandoned))
    reason = end.reason
    if end.state is _S.FAILED and operation.kind is OperationKind.DRAIN_NODE:
        reason += (
            f"; {operation.source} stays cordoned: run 'blixard node uncordon {operation.source}' "
            "to allow VMs on it again"
        )
    return NextStep(_advance_command(operation, reason, state=end.state))


def _unfinished_reason(step: StepRecord) -> str:
    """Return why a step has not finished although its VM's node is reachable."""
    if step.moves:
        return f"the migration to {step.target} (operation {step.operation}) has not finished yet"
    return "the power request has not been carried out yet"


def _advance_command(
    operation: OperationRecord,
    message: str,
    changed: Mapping[int, StepRecord] | None = None,
    state: OperationState | None = None,
) -> c.AdvancePlan | None:
    """Return the command that records the given changes, or None if nothing changes."""
    if message == operation.message and not changed and state is None:
        return None
    return c.AdvancePlan(
        id=operation.id,
        state=state or operation.state,
        turn=operation.turns,
        steps=dict(changed or {}),
        message=message,
    )


def _describe_running_steps(state: ClusterState, running: Iterable[StepRecord]) -> str:
    """Describe the running steps and their obstacles."""
    templates = {
        PlannedWay.SHUT_DOWN: "shutting down {0.name}",
        PlannedWay.START: "starting {0.name}",
    }
    parts = []
    for step in running:
        obstacle = f" ({why})" if (why := step_stall_reason(state, step)) else ""
        parts.append(
            templates.get(step.way, "migrating {0.name} to {0.target}").format(step) + obstacle
        )
    return _join_truncated(parts)


def _result_summary(state: ClusterState, operation: OperationRecord) -> str:
    """Return the summary of a completed operation."""
    assert operation.plan is not UNSET
    cordon = state.cordons.get(operation.source)
    stopped = () if cordon is None or cordon.stopped is UNSET else cordon.stopped
    steps = operation.plan.steps
    if not steps:
        return "no VM needed to migrate"
    unfinished = {migration.id for migration in active_migrations(state)}
    moved = sum(
        step.moves and step.state is StepState.DONE and bool(step.target)
        for step in steps
        if step.operation not in unfinished
    )
    parts = [f"{moved} VMs migrated" if moved != 1 else "1 VM migrated"]
    for step in steps:
        if step.state is StepState.FAILED:
            parts.append(f"{step.name} was not migrated: {step.reason}")
        elif step.vm in stopped:
            parts.append(f"{step.name} is stopped until {operation.source} is uncordoned")
        elif step.way is PlannedWay.LEAVE:
            parts.append(f"{step.name} keeps running on the node")
        elif step.operation in unfinished:
            parts.append(
                f"{step.name} has left the node, but its migration has not ended: {step.reason}"
            )
        elif step.attempts and has_migrated(state, step):  # the guest may have crashed meanwhile
            parts.append(f"an earlier attempt for {step.name} failed: {step.reason}")
    return "; ".join(parts)


def _join_truncated(items: Iterable[str], separator: str = ", ") -> str:
    all_items = list(items)
    more = len(all_items) - ITEMS_SHOWN
    return separator.join(all_items[:ITEMS_SHOWN]) + (
        f"{separator}and {more} more" if more > 0 else ""
    )
