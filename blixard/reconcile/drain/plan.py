"""Decides the leader's next command for a batch operation. Pure.

Each command is decided on the current state, so a new leader can continue after any command. The
operation's message says what the operation is waiting for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.durations import roughly
from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepRecord,
    StepState,
)
from blixard.model.record import VmRecord
from blixard.reconcile.drain.steps import (
    Blocked,
    Now,
    abandoned,
    begun,
    followed,
    given_up,
    stragglers,
    traffic,
    why_lost,
)
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown
from blixard.state.migration.drain import still_there

_S = OperationState

PATIENCE_SECONDS = 60.0
"""How long a step waits for a possibly permanent obstacle while no other step makes progress."""
STALLED_SECONDS = 900.0
"""How long an operation waits for anything else without progress, in addition to the time that a
guest has to shut down. Longer than the deadlines of migrations, so that those expire first."""
ENDING_SECONDS = 30.0
"""How long an ending operation waits for its migrations, which a hung hypervisor never ends."""
TRIED_MAX = 4
"""The maximum number of blocked steps tried in one pass. Each try may evaluate every node."""
NAMED_MAX = 5


class Turn(NamedTuple):
    """The result of one planning pass.

    `body` is the command to propose, or None if there is nothing to do until the state changes.
    `stuck` means that nothing is making progress and the obstacles may be permanent. `refused` maps
    VM UUIDs to the reasons why the steps tried in this pass cannot begin; the next pass tries the
    other steps.
    """

    body: c.Body | None = None
    stuck: bool = False
    refused: Mapping[str, str] = {}


def next_turn(state: ClusterState, operation: OperationRecord, now: Now) -> Turn:
    """Return the next command for an unfinished operation."""
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    changed = {
        place: new
        for place, step in enumerate(steps)
        if (new := followed(state, operation, step)) is not step and new != step
    }
    changed |= dict(enumerate(stragglers(state, operation), start=len(steps)))
    if changed:
        return Turn(_told(operation, operation.message, changed))
    steps_ended = all(step.state in {StepState.DONE, StepState.FAILED} for step in steps)
    left = (
        still_there(state, operation)
        if steps_ended and operation.kind is OperationKind.DRAIN_NODE
        else []
    )
    done = steps_ended and not left
    if end := _why_over(operation, now, done=done):
        return _winding_up(state, operation, end, now)
    if done:
        return Turn(_told(operation, _result(state, operation), state=_S.COMPLETED))
    if steps_ended:
        return _until_empty(state, operation, left, now)
    return _beginning(state, operation, now)


def _until_empty(
    state: ClusterState, drain: OperationRecord, left: Iterable[VmRecord], now: Now
) -> Turn:
    """Wait for guests that are still stopping or arriving after all steps of a drain are done."""
    which = _listed(f"{vm.name} ({vm.state})" for vm in left)
    unreachable = why_unknown(state, drain.source)
    why = (
        unreachable if unreachable and now.stuck_seconds >= PATIENCE_SECONDS else _why_stalled(now)
    )
    if why:
        end = _End(_S.FAILED, f"guests are still on {drain.source}: {which}; {why}")
        return _winding_up(state, drain, end, now)
    message = f"waiting for guests to leave {drain.source}: {which}"
    return Turn(
        _told(drain, f"{message}; {unreachable}" if unreachable else message),
        stuck=bool(unreachable),
    )


def _why_stalled(now: Now) -> str:
    """Return a message if the operation has missed its progress deadline, or else ''."""
    limit = STALLED_SECONDS + now.stop_timeout_seconds
    return f"no progress for {roughly(limit)}" if now.stalled_seconds >= limit else ""


def _beginning(state: ClusterState, operation: OperationRecord, now: Now) -> Turn:
    """Begin the first step that can begin, if the concurrency limit allows.

    Shutdown steps come last. Those VMs are then off for a shorter time, and are not stopped at all
    if another VM cannot leave.
    """
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    running = [step for step in steps if step.state is StepState.RUNNING]
    waiting = {place: step for place, step in enumerate(steps) if step.state is StepState.WAITING}
    early = {place for place, step in waiting.items() if step.way is not PlannedWay.SHUT_DOWN}
    late = set() if early or any(step.moves for step in running) else waiting.keys()
    blocked: dict[int, Blocked] = {}
    tried: dict[str, str] = {}
    others = traffic(state)
    if len(running) < operation.plan.at_once:
        for place in sorted(early or late):
            found = begun(state, operation, place, now, others)
            if not isinstance(found, Blocked):
                return Turn(found)
            blocked[place] = found
            if not found.passes and waiting[place].vm not in now.refused:
                tried[waiting[place].vm] = found.reason
                if len(tried) == TRIED_MAX:
                    break
    if tried:
        return Turn(refused=tried)
    if stalled := _why_stalled(now):
        return Turn(
            _told(operation, operation.message, _expired(state, operation, blocked, stalled))
        )
    if running:
        lost = {
            place: abandoned(state, operation, step, why)
            for place, step in enumerate(steps)
            if step.state is StepState.RUNNING and (why := why_lost(state, step))
        }
        stuck = len(lost) == len(running)
        if stuck and now.stuck_seconds >= PATIENCE_SECONDS:
            return Turn(_told(operation, operation.message, lost))
        return Turn(_told(operation, _on_the_way(state, running)), stuck=stuck)
    passing = [why.reason for why in blocked.values() if why.passes]
    if passing:
        return Turn(_told(operation, f"waiting: {passing[0]}"))
    if now.stuck_seconds < PATIENCE_SECONDS:
        first = next(iter(blocked.values()))
        return Turn(_told(operation, f"waiting: {first.reason}"), stuck=True)
    left = {
        place: given_up(state, operation, steps[place], why.reason)
        for place, why in blocked.items()
    }
    return Turn(_told(operation, operation.message, left))


def _expired(
    state: ClusterState, operation: OperationRecord, blocked: Mapping[int, Blocked], stalled: str
) -> dict[int, StepRecord]:
    """Return the steps that fail because the operation is stalled, by position.

    These are the running steps or, if there are none, the blocked steps. Steps that only waited for
    the running steps can still begin.
    """
    assert operation.plan is not UNSET
    steps = operation.plan.steps
    running = {
        place: abandoned(state, operation, step, f"{stalled}: {_unfinished(step)}")
        for place, step in enumerate(steps)
        if step.state is StepState.RUNNING
    }
    return running or {
        place: replace(steps[place], state=StepState.FAILED, reason=f"{stalled}: {why.reason}")
        for place, why in blocked.items()
    }


class _End(NamedTuple):
    """The final state and reason of an early end. `stops` cancels the running migrations too."""

    state: OperationState
    reason: str
    stops: bool = True


def _why_over(operation: OperationRecord, now: Now, *, done: bool) -> _End | None:
    """Return how the operation must end early, or None if it continues.

    :param done: whether all of the operation's work is finished.
    """
    assert operation.plan is not UNSET
    if operation.cancel is not UNSET:
        return _End(_S.CANCELLED, "cancelled on request")
    failed = [step for step in operation.plan.steps if step.state is StepState.FAILED]
    which = _listed(
        (f"VM {step.name} is still on the node: {step.reason}" for step in failed), "; "
    )
    if not done and operation.plan.deadline_age_ms and now.age_ms >= operation.plan.deadline_age_ms:
        late = "the operation did not finish by its deadline"
        return _End(_S.FAILED, "; ".join(filter(None, (late, which))))
    if failed and operation.kind is OperationKind.DRAIN_NODE:
        return _End(_S.FAILED, which, stops=False)
    return None


def _winding_up(state: ClusterState, operation: OperationRecord, end: _End, now: Now) -> Turn:
    """End the operation once its running migrations have finished or were cancelled.

    Migrations on an unresponsive node or hypervisor are not awaited. They end when it responds.
    """
    assert operation.plan is not UNSET
    running = {
        p: step for p, step in enumerate(operation.plan.steps) if step.state is StepState.RUNNING
    }
    moving = [step for step in running.values() if step.moves]
    for step in moving if end.stops else ():
        move = state.operations.get(step.operation or "")
        if move is not None and move.cancel is UNSET and move.state is not _S.COMPLETING:
            return Turn(c.CancelOperation(id=move.id))
    patient = not end.stops or now.stuck_seconds < ENDING_SECONDS
    if patient and any(not why_lost(state, step) for step in moving):
        return Turn(
            _told(operation, f"{end.reason}; {_on_the_way(state, moving)}"), stuck=end.stops
        )
    if running:
        left = {
            place: abandoned(state, operation, step, why_lost(state, step) or _unfinished(step))
            for place, step in running.items()
        }
        return Turn(_told(operation, operation.message, left))
    reason = end.reason
    if end.state is _S.FAILED and operation.kind is OperationKind.DRAIN_NODE:
        reason += (
            f"; {operation.source} stays cordoned: run 'blixard node uncordon {operation.source}' "
            "to allow VMs on it again"
        )
    return Turn(_told(operation, reason, state=end.state))


def _unfinished(step: StepRecord) -> str:
    """Return why a step has not finished although its VM's node is reachable."""
    if step.moves:
        return f"the migration to {step.target} (operation {step.operation}) has not finished yet"
    return "the power request has not been carried out yet"


def _told(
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


def _on_the_way(state: ClusterState, running: Iterable[StepRecord]) -> str:
    """Describe the running steps and their obstacles."""
    words = {PlannedWay.SHUT_DOWN: "shutting down {0.name}", PlannedWay.START: "starting {0.name}"}
    parts = []
    for step in running:
        lost = f" ({why})" if (why := why_lost(state, step)) else ""
        parts.append(words.get(step.way, "migrating {0.name} to {0.target}").format(step) + lost)
    return _listed(parts)


def _result(state: ClusterState, operation: OperationRecord) -> str:
    """Return the summary of a completed operation."""
    assert operation.plan is not UNSET
    cordon = state.cordons.get(operation.source)
    stopped = () if cordon is None or cordon.stopped is UNSET else cordon.stopped
    steps = operation.plan.steps
    if not steps:
        return "no VM needed to migrate"
    moved = sum(step.moves and step.state is StepState.DONE and bool(step.target) for step in steps)
    parts = [f"{moved} VMs migrated" if moved != 1 else "1 VM migrated"]
    for step in steps:
        if step.state is StepState.FAILED:
            parts.append(f"{step.name} was not migrated: {step.reason}")
        elif step.vm in stopped:
            parts.append(f"{step.name} is stopped until {operation.source} is uncordoned")
        elif step.way is PlannedWay.LEAVE:
            parts.append(f"{step.name} keeps running on the node")
    return "; ".join(parts)


def _listed(words: Iterable[str], between: str = ", ") -> str:
    every = list(words)
    more = len(every) - NAMED_MAX
    return between.join(every[:NAMED_MAX]) + (f"{between}and {more} more" if more > 0 else "")
