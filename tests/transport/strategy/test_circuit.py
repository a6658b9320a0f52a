"""The circuit breaker: a table of its changes, and what holds after any of them."""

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
def test_changes(before: CircuitState, event: str, after: CircuitState) -> None:
    began = AT - 1 if event.startswith("old") else AT + 1
    change = {
        "success": lambda one: after_success(one, started_at=began, now=NOW),
        "failure": lambda one: after_failure(one, started_at=began, now=NOW),
        "answered probe": lambda one: after_probe(one, succeeded=True, now=NOW),
        "failed probe": lambda one: after_probe(one, succeeded=False, now=NOW),
    }[event.removeprefix("old ")]
    found = change(circuit(before))
    assert found.state is after
    assert found.since == (AT if after is before else NOW)


def test_a_pause_doubles_with_each_failed_probe_up_to_the_longest() -> None:
    one, now, pauses = after_failure(Circuit(), started_at=1.0, now=1.0), 1.0, []
    for _ in range(9):
        pauses.append(one.retry_at - now)
        assert not is_probe_due(one, one.retry_at - 0.01)
        assert is_probe_due(one, one.retry_at)
        now = one.retry_at
        one = after_probe(start_probe(one, now), succeeded=False, now=now)
    assert pauses == [0.5, 1, 2, 4, 8, 16, 30, 30, 30]


def test_a_pause_grows_too_where_probes_get_through_and_calls_do_not() -> None:
    one, now = Circuit(), 0.0
    for _ in range(5):
        one = after_failure(one, started_at=now, now=now)
        now = one.retry_at
        one = after_probe(start_probe(one, now), succeeded=True, now=now)
    assert one.failures == 5
    assert after_failure(one, started_at=now, now=now + BACKOFF_SECONDS_MAX).failures == 1


def test_an_overdue_answer_asks_for_a_look() -> None:
    one = after_success(Circuit(), started_at=1.0, now=2.0)
    assert (one.last_reply_at, after_timeout(one).last_reply_at) == (2.0, None)
    assert after_timeout(one).state is CLOSED


EVENTS = st.lists(
    st.tuples(
        st.sampled_from(["succeeded", "failed", "overdue", "probe", "probed", "not probed"]),
        st.floats(0, 100),
        st.floats(0, 100),
    )
)


@given(EVENTS)
def test_whatever_happens(events: list[tuple[str, float, float]]) -> None:
    one, now = Circuit(), 0.0
    for event, later, lasted in events:
        now += later
        before, began = one, max(0.0, now - lasted)
        if event == "succeeded":
            one = after_success(one, started_at=began, now=now)
        elif event == "failed":
            one = after_failure(one, started_at=began, now=now)
        elif event == "overdue":
            one = after_timeout(one)
        elif event == "probe" and is_probe_due(one, now):
            one = start_probe(one, now)
        elif event == "probed" and one.state is HALF_OPEN:
            one = after_probe(one, succeeded=True, now=now)
        elif event == "not probed" and one.state is HALF_OPEN:
            one = after_probe(one, succeeded=False, now=now)
        assert one.since <= now
        # Nothing keeps it open for longer than the longest pause, nor probes it before the least.
        if one.state is OPEN:
            pause = round(one.retry_at - one.since, 6)
            assert BACKOFF_SECONDS_MIN <= pause <= BACKOFF_SECONDS_MAX
        if one.state is HALF_OPEN and before.state is not HALF_OPEN:
            assert before.state is OPEN
            assert now >= before.retry_at
        if event == "failed":
            assert one.state is not CLOSED or began < one.since
