"""Polling for conditions that have no event: `wait_until` blocks, and `until` is its async form.

A timeout only ends a test that would hang. BLIXARD_TEST_TIMEOUT_SCALE multiplies every timeout.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar, cast

from blixard.model.errors import BlixardError, Code

T = TypeVar("T")
Description = str | Callable[[], str]
ErrorFilter = Callable[[Exception], bool]

TIMEOUT_SECONDS = 300.0
POLL_SECONDS = 0.1
_FIRST_POLL_SECONDS = 0.001


class TimedOut(AssertionError):
    """A condition did not become true in time."""


def is_unavailable(error: Exception) -> bool:
    """Return whether a call failed because a node is down, or because the cluster has no leader."""
    return isinstance(error, BlixardError) and error.code is Code.UNAVAILABLE


def wait_until(
    probe: Callable[[], T | None],
    what: Description = "",
    seconds: float = TIMEOUT_SECONDS,
    *,
    holds: Callable[[T], object] = bool,
    ignore: ErrorFilter | None = None,
    poll_seconds: float = POLL_SECONDS,
) -> T:
    """Call `probe` until `holds` accepts the result, and return that result.

    :param what: describes the wait in the failure, which also shows the probe's last result.
    :param ignore: selects the errors of `probe` after which the wait continues.
    :param poll_seconds: the longest pause between two calls. The first pauses are shorter.
    """
    limit, started = _scaled(seconds), time.monotonic()
    observed: Any
    while True:
        try:
            if holds(observed := cast(T, probe())):
                return cast(T, observed)
        except Exception as error:
            if ignore is None or not ignore(error):
                raise
            observed = error
        elapsed = time.monotonic() - started
        if elapsed > limit:
            raise _timed_out(what, limit, observed)
        time.sleep(_pause(elapsed, poll_seconds))


async def until(
    probe: Callable[[], Awaitable[T | None] | T | None],
    what: Description = "",
    seconds: float = TIMEOUT_SECONDS,
    *,
    holds: Callable[[T], object] = bool,
    ignore: ErrorFilter | None = None,
    poll_seconds: float = POLL_SECONDS,
) -> T:
    """Like `wait_until`. The probe may be async, and the timeout also cancels a hanging probe."""
    clock = asyncio.get_running_loop().time
    limit, started = _scaled(seconds), clock()
    observed: Any = "the probe never returned"
    try:
        async with asyncio.timeout(limit) as timeout:
            while True:
                try:
                    result = probe()
                    observed = await result if inspect.isawaitable(result) else result
                    if holds(observed):
                        return cast(T, observed)
                except Exception as error:
                    if ignore is None or not ignore(error):
                        raise
                    observed = error
                await asyncio.sleep(_pause(clock() - started, poll_seconds))
    except TimeoutError:
        if not timeout.expired():
            raise
        raise _timed_out(what, limit, observed) from None


def _scaled(seconds: float) -> float:
    return seconds * float(os.environ.get("BLIXARD_TEST_TIMEOUT_SCALE", "1"))


def _pause(elapsed: float, longest: float) -> float:
    return min(max(elapsed / 2, _FIRST_POLL_SECONDS), longest)


def _timed_out(what: Description, seconds: float, observed: object) -> TimedOut:
    description = what() if callable(what) else what
    detail = f" ({description})" if description else ""
    return TimedOut(f"timed out after {seconds:g} s{detail}; last observed: {observed!r}")
