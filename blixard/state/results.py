"""Stores request results for a time, to make requests idempotent, and advances the state's clock.

Each request ID contains a timestamp. A request is refused if it is so old that its result may have
been evicted, because a retry could otherwise be applied twice.

Below the feature level CLOCKS_LEVEL, results are evicted by wall-clock time. One node whose clock
runs ahead can then evict all results, and make the requests of all other nodes look too old. From
CLOCKS_LEVEL on, results are evicted by the age of the state instead. The age of the state is a
counter of elapsed milliseconds in the replicated state, which the nodes advance from their
monotonic clocks.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it. The proposer is the node that submitted a command to the log.
"""

from __future__ import annotations

from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import Queue

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome, ResultRecord
from blixard.model.syntax.request_id import issued_at_ms
from blixard.state.cluster import ClusterState
from blixard.state.legacy_messages import stored_outcome
from blixard.state.replay_levels import CLOCKS_LEVEL

EVICTIONS_FROM_LEVEL = 2
"""The first feature level that records `evicted_ms`, the time of the newest evicted result."""
REFUSE_EVICTED_FROM_LEVEL = 3
"""The feature level from which a request is refused if its result may have been evicted."""
FUTURE_SLACK_MS = CLOCKS_DIFFER_MS
"""The allowed clock skew: how far a request ID's timestamp may be ahead of a node's clock."""


def find_outcome(state: ClusterState, request_id: str, digest: str) -> Outcome | None:
    """Return the stored outcome of a request that was already applied, or None.

    Reusing an ID for a different request is an error, so that a client never receives the result of
    another request.
    """
    result = state.results.get(request_id)
    if result is None:
        return None
    if result.digest != digest:
        return Outcome(
            code=Code.INVALID_ARGUMENT,
            message=(
                f"{request_id} was used for a different request: generate a new ID for each request"
            ),
            field="request_id",
        )
    return result.outcome


def with_result(state: ClusterState, command: c.Command, outcome: Outcome) -> ClusterState:
    """Return the state with the request's outcome stored."""
    result = ResultRecord(
        request_id=command.request_id,
        digest=command.digest,
        at_ms=state.clock_ms,
        outcome=stored_outcome(command.level, outcome),
        age_ms=state.age_ms if _uses_state_age(state, command) else UNSET,
    )
    return replace(
        state,
        results=state.results.insert(command.request_id, result),
        result_order=state.result_order.enqueue(command.request_id),
    )


def advance_clock(state: ClusterState, command: c.Command) -> ClusterState:
    """Return the state advanced to the command's time, without the results that have expired."""
    if _uses_state_age(state, command):
        return _advance_by_age(state, command)
    clock_ms = max(state.clock_ms, command.at_ms)
    results, order, evicted_ms = state.results, state.result_order, state.evicted_ms
    if evicted_ms is UNSET and command.level >= EVICTIONS_FROM_LEVEL:
        evicted_ms = max(0, _eviction_horizon_ms(state, state.clock_ms))
    horizon = _eviction_horizon_ms(state, clock_ms)
    while (oldest := _peek(order)) is not None and results[oldest].at_ms < horizon:
        if evicted_ms is not UNSET:
            evicted_ms = max(evicted_ms, results[oldest].at_ms)
        results = results.remove(oldest)
        order = order.dequeue()  # type: ignore[call-arg]  # the stub mistakes it for enqueue
    if (clock_ms, evicted_ms) == (state.clock_ms, state.evicted_ms) and results is state.results:
        return state
    return replace(
        state, clock_ms=clock_ms, results=results, result_order=order, evicted_ms=evicted_ms
    )


def _uses_state_age(state: ClusterState, command: c.Command) -> bool:
    """Return whether the rules of CLOCKS_LEVEL apply.

    The rules also apply to commands that were proposed before the level was activated and are
    applied after it. If such a command used the older rules and came from a node whose clock runs
    ahead, its timestamp would still evict every result.
    """
    return max(state.level, command.level) >= CLOCKS_LEVEL


def _advance_by_age(state: ClusterState, command: c.Command) -> ClusterState:
    """Implement `advance_clock` from CLOCKS_LEVEL on: evict results by the age of the state.

    The state's clock normally advances to the command's time and does not go backwards. The
    exception is a command whose time is more than FUTURE_SLACK_MS earlier. The state's clock is
    then set back, on the assumption that a wrong clock had moved it into the future.
    """
    clock_ms = command.at_ms
    if clock_ms >= state.clock_ms - FUTURE_SLACK_MS:
        clock_ms = max(state.clock_ms, clock_ms)
    age_ms = state.age_ms if command.age_ms is UNSET else max(state.age_ms, command.age_ms)
    evicted_ms = state.evicted_ms
    # Initialise as `advance_clock` does for older levels. The value never changes afterwards.
    if evicted_ms is UNSET:
        evicted_ms = max(0, _eviction_horizon_ms(state, state.clock_ms))
    results, order, forgotten_ms = state.results, state.result_order, state.forgotten_age_ms
    horizon = _eviction_horizon_ms(state, age_ms)
    while (oldest := _peek(order)) is not None and _result_age_ms(results[oldest]) < horizon:
        forgotten_ms = max(forgotten_ms, _result_age_ms(results[oldest]))
        results = results.remove(oldest)
        order = order.dequeue()  # type: ignore[call-arg]  # the stub mistakes it for enqueue
    if (clock_ms, age_ms, evicted_ms) == (state.clock_ms, state.age_ms, state.evicted_ms):
        return state
    return replace(
        state,
        clock_ms=clock_ms,
        age_ms=age_ms,
        results=results,
        result_order=order,
        evicted_ms=evicted_ms,
        forgotten_age_ms=forgotten_ms,
    )


def _result_age_ms(result: ResultRecord) -> int:
    """Return the state's age when the result was recorded; 0 before the age was tracked."""
    return 0 if result.age_ms is UNSET else result.age_ms


def _eviction_horizon_ms(state: ClusterState, now_ms: int) -> int:
    """Return the time before which results are evicted."""
    return now_ms - state.result_window_ms - FUTURE_SLACK_MS


def earliest_accepted_ms(state: ClusterState, now_ms: int) -> int:
    """Return the earliest timestamp that is accepted in a request ID.

    A request with an earlier timestamp may be a retry whose result was evicted by wall-clock time.
    Accepting that request could apply it twice.

    A request ID contains the time at which it was generated. Because of clock skew, that timestamp
    may be up to FUTURE_SLACK_MS later than the recorded time of the request's result.

    :param now_ms: the proposer's clock. Subtracting `state.age_ms` gives the time at which eviction
        by wall-clock time ended. From CLOCKS_LEVEL on, the returned timestamp is never later than
        that time.
    """
    if state.evicted_ms is UNSET:
        from_ms = state.clock_ms - state.result_window_ms
    else:
        from_ms = state.evicted_ms + FUTURE_SLACK_MS + 1 if state.evicted_ms else 0
    return min(from_ms, now_ms - state.age_ms) if state.level >= CLOCKS_LEVEL else from_ms


def may_be_evicted(state: ClusterState, command: c.Command) -> bool:
    """Return whether the request may have been applied before and its result evicted since.

    The proposer has already checked this before it proposed the command. The check is repeated
    here, because the log can contain the same request twice, with enough entries in between to
    evict the first result.
    """
    if command.level < REFUSE_EVICTED_FROM_LEVEL:
        return False
    if command.seen_age_ms is not UNSET and state.forgotten_age_ms > command.seen_age_ms:
        return True  # A result that the proposer had not seen was evicted.
    from_ms = earliest_accepted_ms(state, command.at_ms)
    return from_ms > 0 and issued_at_ms(command.request_id) < from_ms


def _peek(order: Queue[str]) -> str | None:
    untyped: Any = order  # the stub declares these methods as properties
    return None if untyped.is_empty() else untyped.peek()
