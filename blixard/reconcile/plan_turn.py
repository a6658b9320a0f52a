"""What the leader does next for an operation with several VMs. Pure.

One command at a time, each decided on the state as it is then: whoever leads next goes on from any
of them. The operation's message says what it waits for.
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
from blixard.reconcile.plan_steps import (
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
from blixard.state.plans import still_there
from blixard.state.silence import why_unknown

_S = OperationState

PATIENCE_SECONDS = 60.0
"""So long a step waits for what may never pass, while nothing else of its operation goes on."""
STALLED_SECONDS = 900.0
"""How long an operation waits for anything else without progress, in addition to the time that a
guest has to shut down. Longer than the deadlines of migrations, so that those expire first."""
ENDING_SECONDS = 30.0
"""So long an operation that is to end waits for its moves: a hypervisor that hangs ends none."""
TRIED_MAX = 4
"""So many steps that cannot begin are looked at in one turn: each may ask all nodes."""
NAMED_MAX = 5


class Turn(NamedTuple):
    """The command to propose; None where there is nothing to do before something changes. `stuck`:
    nothing is on its way, and what is in the way of the rest may never pass. `refused`: why steps
    cannot begin that were tried now, by the VMs' UUIDs; the next turn goes on with the others.
    """

    body: c.Body | None = None
    stuck: bool = False
    refused: Mapping[str, str] = {}


def next_turn(state: ClusterState, one: OperationRecord, now: Now) -> Turn:
    """The next command for an operation that is not over."""
    assert one.plan is not UNSET
    steps = one.plan.steps
    changed = {
        place: new
        for place, step in enumerate(steps)
        if (new := followed(state, one, step)) is not step and new != step
    }
    changed |= dict(enumerate(stragglers(state, one), start=len(steps)))
    if changed:
        return Turn(_told(one, one.message, changed))
    seen_to = all(step.state in {StepState.DONE, StepState.FAILED} for step in steps)
    left = still_there(state, one) if seen_to and one.kind is OperationKind.DRAIN_NODE else []
    done = seen_to and not left
    if end := _why_over(one, now, done=done):
        return _winding_up(state, one, end, now)
    if done:
        return Turn(_told(one, _result(state, one), state=_S.COMPLETED))
    if seen_to:
        return _until_empty(state, one, left, now)
    return _beginning(state, one, now)


def _until_empty(
    state: ClusterState, drain: OperationRecord, left: Iterable[VmRecord], now: Now
) -> Turn:
    """A drain whose steps are done waits for guests that are still stopping or arriving."""
    which = _listed(f"{vm.name} ({vm.state})" for vm in left)
    silent = why_unknown(state, drain.source)
    why = silent if silent and now.stuck_seconds >= PATIENCE_SECONDS else _why_stalled(now)
    if why:
        end = _End(_S.FAILED, f"guests are still on {drain.source}: {which}; {why}")
        return _winding_up(state, drain, end, now)
    message = f"waits until no guest is on {drain.source}: {which}"
    return Turn(_told(drain, f"{message}; {silent}" if silent else message), stuck=bool(silent))


def _why_stalled(now: Now) -> str:
    """That the operation has missed its deadline on progress, in words; '' if it has not."""
    limit = STALLED_SECONDS + now.stop_timeout_seconds
    return f"no progress for {roughly(limit)}" if now.stalled_seconds >= limit else ""


def _beginning(state: ClusterState, one: OperationRecord, now: Now) -> Turn:
    """The command that begins the first step that can begin, if there is a place for it. VMs are
    shut down last: so they are off for a shorter time, or not at all where another one cannot go.
    """
    assert one.plan is not UNSET
    steps = one.plan.steps
    running = [step for step in steps if step.state is StepState.RUNNING]
    waiting = {place: step for place, step in enumerate(steps) if step.state is StepState.WAITING}
    early = {place for place, step in waiting.items() if step.way is not PlannedWay.SHUT_DOWN}
    late = set() if early or any(step.moves for step in running) else waiting.keys()
    blocked: dict[int, Blocked] = {}
    tried: dict[str, str] = {}
    others = traffic(state)
    if len(running) < one.plan.at_once:
        for place in sorted(early or late):
            found = begun(state, one, place, now, others)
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
        return Turn(_told(one, one.message, _expired(state, one, blocked, stalled)))
    if running:
        lost = {
            place: abandoned(state, one, step, why)
            for place, step in enumerate(steps)
            if step.state is StepState.RUNNING and (why := why_lost(state, step))
        }
        stuck = len(lost) == len(running)
        if stuck and now.stuck_seconds >= PATIENCE_SECONDS:
            return Turn(_told(one, one.message, lost))
        return Turn(_told(one, _on_the_way(state, running)), stuck=stuck)
    passing = [why.reason for why in blocked.values() if why.passes]
    if passing:
        return Turn(_told(one, f"waits: {passing[0]}"))
    if now.stuck_seconds < PATIENCE_SECONDS:
        first = next(iter(blocked.values()))
        return Turn(_told(one, f"waits: {first.reason}"), stuck=True)
    left = {place: given_up(state, one, steps[place], why.reason) for place, why in blocked.items()}
    return Turn(_told(one, one.message, left))


def _expired(
    state: ClusterState, operation: OperationRecord, blocked: Mapping[int, Blocked], stalled: str
) -> dict[int, StepRecord]:
    """The steps that fail because the operation is stalled, by their place: the running ones, or
    else the blocked ones. Steps that only waited for the running ones still get their turn.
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
    """How an operation ends before all of it is done, and why; `stops`: with what is under way."""

    state: OperationState
    reason: str
    stops: bool = True


def _why_over(one: OperationRecord, now: Now, *, done: bool) -> _End | None:
    """Why nothing more of an operation begins. :param done: whether nothing is left to begin."""
    assert one.plan is not UNSET
    if one.cancel is not UNSET:
        return _End(_S.CANCELLED, "cancelled by order")
    failed = [step for step in one.plan.steps if step.state is StepState.FAILED]
    which = _listed((f"VM {step.name} is still there: {step.reason}" for step in failed), "; ")
    if not done and one.plan.deadline_age_ms and now.age_ms >= one.plan.deadline_age_ms:
        late = "it was not over by its deadline"
        return _End(_S.FAILED, "; ".join(filter(None, (late, which))))
    if failed and one.kind is OperationKind.DRAIN_NODE:
        return _End(_S.FAILED, which, stops=False)
    return None


def _winding_up(state: ClusterState, one: OperationRecord, end: _End, now: Now) -> Turn:
    """The way to the end: moves that are under way come to theirs, one way or the other, but for
    those of a node or a hypervisor that does not answer. These end by themselves once it does.
    """
    assert one.plan is not UNSET
    running = {p: step for p, step in enumerate(one.plan.steps) if step.state is StepState.RUNNING}
    moving = [step for step in running.values() if step.moves]
    for step in moving if end.stops else ():
        move = state.operations.get(step.operation or "")
        if move is not None and move.cancel is UNSET and move.state is not _S.COMPLETING:
            return Turn(c.CancelOperation(id=move.id))
    patient = not end.stops or now.stuck_seconds < ENDING_SECONDS
    if patient and any(not why_lost(state, step) for step in moving):
        return Turn(_told(one, f"{end.reason}; {_on_the_way(state, moving)}"), stuck=end.stops)
    if running:
        left = {
            place: abandoned(state, one, step, why_lost(state, step) or _unfinished(step))
            for place, step in running.items()
        }
        return Turn(_told(one, one.message, left))
    reason = end.reason
    if end.state is _S.FAILED and one.kind is OperationKind.DRAIN_NODE:
        reason += (
            f"; {one.source} stays cordoned: 'blixard node uncordon {one.source}' has it take VMs "
            "again"
        )
    return Turn(_told(one, reason, state=end.state))


def _unfinished(step: StepRecord) -> str:
    """Why a step did not come to its end, where its VM's node answers."""
    if step.moves:
        return f"its move to {step.target} (operation {step.operation}) has not ended yet"
    return "its order was not carried out yet"


def _told(
    one: OperationRecord,
    message: str,
    changed: Mapping[int, StepRecord] | None = None,
    state: OperationState | None = None,
) -> c.AdvancePlan | None:
    """The command that says so; None where that is known."""
    if message == one.message and not changed and state is None:
        return None
    return c.AdvancePlan(
        id=one.id,
        state=state or one.state,
        turn=one.turns,
        steps=dict(changed or {}),
        message=message,
    )


def _on_the_way(state: ClusterState, running: Iterable[StepRecord]) -> str:
    """What is under way, in words, and what is in its way."""
    words = {PlannedWay.SHUT_DOWN: "shuts {0.name} down", PlannedWay.START: "starts {0.name}"}
    said = []
    for step in running:
        lost = f" ({why})" if (why := why_lost(state, step)) else ""
        said.append(words.get(step.way, "moves {0.name} to {0.target}").format(step) + lost)
    return _listed(said)


def _result(state: ClusterState, one: OperationRecord) -> str:
    """What became of all VMs, in words."""
    assert one.plan is not UNSET
    cordon = state.cordons.get(one.source)
    stopped = () if cordon is None or cordon.stopped is UNSET else cordon.stopped
    steps = one.plan.steps
    if not steps:
        return "no VM had to move"
    moved = sum(step.moves and step.state is StepState.DONE and bool(step.target) for step in steps)
    said = [f"{moved} VMs moved" if moved != 1 else "1 VM moved"]
    for step in steps:
        if step.state is StepState.FAILED:
            said.append(f"{step.name} stays where it is: {step.reason}")
        elif step.vm in stopped:
            said.append(f"{step.name} is off until {one.source} takes VMs again")
        elif step.way is PlannedWay.LEAVE:
            said.append(f"{step.name} stays on")
    return "; ".join(said)


def _listed(words: Iterable[str], between: str = ", ") -> str:
    every = list(words)
    more = len(every) - NAMED_MAX
    return between.join(every[:NAMED_MAX]) + (f"{between}and {more} more" if more > 0 else "")
