"""Tests that both wait helpers return, retry and fail in the same way."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from blixard.model.errors import BlixardError, Code
from tests.support.waiting import TimedOut, is_unavailable, until, wait_until

Wait = Callable[..., object]


def run_until(*arguments: Any, **options: Any) -> object:
    return asyncio.run(until(*arguments, **options))


both_helpers = pytest.mark.parametrize("wait", [wait_until, run_until])


@both_helpers
def test_the_accepted_value_is_returned(wait: Wait) -> None:
    assert wait(iter([None, 0, "ready"]).__next__) == "ready"
    assert wait(iter([2, 1, 0]).__next__, holds=lambda left: left == 0) == 0


@both_helpers
def test_a_scaled_timeout_shows_the_last_value(wait: Wait, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BLIXARD_TEST_TIMEOUT_SCALE", "0.001")
    with pytest.raises(TimedOut, match=r"0.01 s \(the VM runs\); last observed: 'paused'"):
        wait(lambda: "paused", "the VM runs", 10, holds="running".__eq__)


@both_helpers
def test_only_the_selected_errors_are_ignored(wait: Wait) -> None:
    errors = iter([BlixardError(Code.UNAVAILABLE, "no leader"), TimeoutError("of the probe")])

    def probe() -> None:
        raise next(errors)

    with pytest.raises(TimeoutError, match="of the probe"):
        wait(probe, ignore=is_unavailable)


async def test_a_hanging_probe_is_cancelled() -> None:
    with pytest.raises(TimedOut, match="never returned"):
        await until(asyncio.Event().wait, seconds=0.01)
