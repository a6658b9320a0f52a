"""The circuit breaker: its state transitions and invariants."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.model.transport import CircuitState
from blixard.transport.strategy.circuit import (
    BACKOFF_SECONDS_MAX,
    BACKOFF_SECONDS_MIN,
    Circuit,
    after_failure,
    after_probe,
    after_success,
    after_timeout,
    is_probe_due,
    start_probe,
)

CLOSED, OPEN, HALF_OPEN = CircuitState
AT, NOW = 100.0, 200.0


def circuit(state: CircuitState, *, failures: int = 1) -> Circuit:
    return Circuit(state=state, since=AT, failures=failures)


@pytest.mark.parametrize(
    ("before", "event", "after"),
    [
        (CLOSED, "success", CLOSED),
        (CLOSED, "failure", OPEN),
        (CLOSED, "old success", CLOSED),
        (CLOSED, "old failure", CLOSED),
        (CLOSED, "answered probe", CLOSED),
        (CLOSED, "failed probe", OPEN),
        (OPEN, "success", CLOSED),
        (OPEN, "failure", OPEN),
        (OPEN, "old success", OPEN),
        (OPEN, "old failure", OPEN),
        (OPEN, "answered probe", CLOSED),
        (OPEN, "failed probe", OPEN),
        (HALF_OPEN, "success", CLOSED),
        (HALF_OPEN, "failure", HALF_OPEN),
        (HALF_OPEN, "old success", HALF_OPEN),
        (HALF_OPEN, "old failure", HALF_OPEN),
        (HALF_OPEN, "answered probe", CLOSED),
        (HALF_OPEN, "failed probe", OPEN),
    ],
)
def test_state_transitions(before: CircuitState, event: str, after: CircuitState) -> None:
    began = AT - 1 if event.startswith("old") else AT + 1
    change = {
        "success": lambda breaker: after_success(breaker, started_at=began, now=NOW),
        "failure": lambda breaker: after_failure(breaker, started_at=began, now=NOW),
        "answered probe": lambda breaker: after_probe(breaker, succeeded=True, now=NOW),
        "failed probe": lambda breaker: after_probe(breaker, succeeded=False, now=NOW),
    }[event.removeprefix("old ")]
    found = change(circuit(before))
    assert found.state is after
    assert found.since == (AT if after is before else NOW)


def test_backoff_doubles_with_each_failed_probe_up_to_the_maximum() -> None:
    breaker, now, backoffs = after_failure(Circuit(), started_at=1.0, now=1.0), 1.0, []
    for _ in range(9):
        backoffs.append(breaker.retry_at - now)
        assert not is_probe_due(breaker, breaker.retry_at - 0.01)
        assert is_probe_due(breaker, breaker.retry_at)
        now = breaker.retry_at
        breaker = after_probe(start_probe(breaker, now), succeeded=False, now=now)
    assert backoffs == [0.5, 1, 2, 4, 8, 16, 30, 30, 30]


def test_backoff_grows_when_probes_succeed_but_calls_fail() -> None:
    breaker, now = Circuit(), 0.0
    for _ in range(5):
        breaker = after_failure(breaker, started_at=now, now=now)
        now = breaker.retry_at
        breaker = after_probe(start_probe(breaker, now), succeeded=True, now=now)
    assert breaker.failures == 5
    assert after_failure(breaker, started_at=now, now=now + BACKOFF_SECONDS_MAX).failures == 1


def test_overdue_reply_clears_the_last_reply_time_without_opening_the_circuit() -> None:
    breaker = after_success(Circuit(), started_at=1.0, now=2.0)
    assert (breaker.last_reply_at, after_timeout(breaker).last_reply_at) == (2.0, None)
    assert after_timeout(breaker).state is CLOSED


EVENTS = st.lists(
    st.tuples(
        st.sampled_from(["succeeded", "failed", "overdue", "probe", "probed", "not probed"]),
        st.floats(0, 100),
        st.floats(0, 100),
    )
)


@given(EVENTS)
def test_invariants_hold_for_any_sequence_of_events(events: list[tuple[str, float, float]]) -> None:
    breaker, now = Circuit(), 0.0
    for event, later, lasted in events:
        now += later
        before, began = breaker, max(0.0, now - lasted)
        if event == "succeeded":
            breaker = after_success(breaker, started_at=began, now=now)
        elif event == "failed":
            breaker = after_failure(breaker, started_at=began, now=now)
        elif event == "overdue":
            breaker = after_timeout(breaker)
        elif event == "probe" and is_probe_due(breaker, now):
            breaker = start_probe(breaker, now)
        elif event == "probed" and breaker.state is HALF_OPEN:
            breaker = after_probe(breaker, succeeded=True, now=now)
        elif event == "not probed" and breaker.state is HALF_OPEN:
            breaker = after_probe(breaker, succeeded=False, now=now)
        assert breaker.since <= now
        # The backoff always stays between its minimum and its maximum.
        if breaker.state is OPEN:
            backoff = round(breaker.retry_at - breaker.since, 6)
            assert BACKOFF_SECONDS_MIN <= backoff <= BACKOFF_SECONDS_MAX
        if breaker.state is HALF_OPEN and before.state is not HALF_OPEN:
            assert before.state is OPEN
            assert now >= before.retry_at
        if event == "failed":
            assert breaker.state is not CLOSED or began < breaker.since
