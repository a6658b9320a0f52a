from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.images.blobs.scrub_plan import next_due, pause_seconds

WEEK = 604_800.0


def due(
    verified: dict[str, float], now: float = 1e9, **postponed: float
) -> tuple[str, float] | None:
    found = next_due(verified, now=now, interval_seconds=WEEK, postponed=postponed)
    return None if found is None else (found.sha256, found.due_at)


def test_least_recently_verified_image_is_first() -> None:
    assert due({}) is None
    assert due({"a": 20.0, "b": 10.0, "c": 30.0}) == ("b", 10.0 + WEEK)
    assert due({"b": 10.0, "a": 10.0}) == ("a", 10.0 + WEEK)


def test_future_verification_time_is_due_at_once() -> None:
    assert due({"a": 1e9 - 1, "b": 5e9}) == ("b", 1e9)


def test_postponed_image_lets_others_go_first() -> None:
    assert due({"a": 0.0, "b": 1.0}, a=1e9 + 3600) == ("b", 1.0 + WEEK)
    assert due({"a": 0.0}, a=1e9 + 3600) == ("a", 1e9 + 3600)
    assert due({"a": 1e9}, a=5.0) == ("a", 1e9 + WEEK)


@given(
    st.dictionaries(st.sampled_from("abcdefgh"), st.floats(0, 2e9), min_size=1),
    st.integers(1, 40),
)
def test_each_image_is_verified_once_per_interval(verified: dict[str, float], rounds: int) -> None:
    """From any initial state, consecutive verifications of an image are one interval apart."""
    now = 1e9
    read: dict[str, list[float]] = {}
    for _ in range(rounds):
        found = due(verified, now)
        assert found is not None
        now = max(now, found[1])
        verified[found[0]] = now
        read.setdefault(found[0], []).append(now)
    for times in read.values():
        gaps = [later - earlier for earlier, later in pairwise(times)]
        assert all(gap == pytest.approx(WEEK) for gap in gaps)


@given(st.lists(st.tuples(st.integers(1, 1 << 22), st.floats(0, 0.01))), st.integers(1, 1 << 30))
def test_pauses_keep_the_rate_within_the_limit(steps: list[tuple[int, float]], rate: int) -> None:
    done, elapsed = 0, 0.0
    for count, seconds in steps:
        done += count
        elapsed += seconds
        elapsed += pause_seconds(done, elapsed, rate)
        assert done <= rate * elapsed * 1.0001
