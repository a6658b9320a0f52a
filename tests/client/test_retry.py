"""The retry policy: which calls are retried, how often and when."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.client.retry import NEVER, RetryPolicy
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect

POLICY = RetryPolicy(attempts=5, first_delay=0.1, longest_delay=0.3, budget=10.0)
UNAVAILABLE = BlixardError(Code.UNAVAILABLE, "no leader")


def delay(
    error: BlixardError = UNAVAILABLE,
    *,
    effect: Effect = Effect.READ,
    failures: int = 1,
    waited: float = 0.0,
    jitter: float = 0.0,
    policy: RetryPolicy = POLICY,
) -> float | None:
    return policy.delay(effect, error, failures=failures, waited=waited, jitter=jitter)


def test_delays_double_up_to_the_maximum() -> None:
    assert [delay(failures=n) for n in (1, 2, 3, 4)] == [0.1, 0.2, 0.3, 0.3]


def test_no_retry_after_the_last_attempt() -> None:
    assert delay(failures=5) is None
    assert delay(policy=NEVER) is None


@pytest.mark.parametrize("effect", [Effect.READ, Effect.REPLICATED])
@pytest.mark.parametrize("code", list(Code))
def test_only_unavailable_is_retried(code: Code, effect: Effect) -> None:
    found = delay(BlixardError(code, "x"), effect=effect)
    assert (found is not None) is (code is Code.UNAVAILABLE)


@pytest.mark.parametrize("code", list(Code))
def test_local_calls_are_never_retried(code: Code) -> None:
    assert delay(BlixardError(code, "x", retry_after=0.1), effect=Effect.LOCAL) is None


def test_rate_limited_call_is_retried_after_the_given_delay_within_the_budget() -> None:
    error = BlixardError(Code.RESOURCE_EXHAUSTED, "rate limit exceeded", retry_after=0.5)
    assert delay(error) == 0.5
    assert delay(error, failures=50) == 0.5
    assert delay(error, waited=9.6) is None
    assert delay(error, policy=NEVER) is None


def test_server_can_lengthen_the_delay_but_not_shorten_it() -> None:
    assert delay(BlixardError(Code.UNAVAILABLE, "x", retry_after=4.0)) == 4.0
    assert delay(BlixardError(Code.UNAVAILABLE, "x", retry_after=0.0)) == 0.1


def test_no_wait_beyond_the_budget() -> None:
    assert delay(BlixardError(Code.UNAVAILABLE, "x", retry_after=11.0)) is None
    assert delay(waited=9.95) is None
    assert delay(waited=9.85) == 0.1


@given(st.integers(1, 4), st.floats(0, 1, exclude_max=True))
def test_jitter_reduces_the_delay_by_at_most_half(failures: int, jitter: float) -> None:
    full, found = delay(failures=failures), delay(failures=failures, jitter=jitter)
    assert full is not None and found is not None
    assert full / 2 <= found <= full
