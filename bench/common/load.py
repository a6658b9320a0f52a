"""Generates load with a fixed number of outstanding calls, and times each call."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from typing import NamedTuple

P99 = 98  # index into the 99 cut points of statistics.quantiles(n=100)


class Load(NamedTuple):
    """The throughput and latency of one run."""

    per_second: float
    p50_ms: float
    p99_ms: float


async def run_load(
    call: Callable[[int], Awaitable[object]], *, calls: int, outstanding: int
) -> Load:
    """Make `calls` calls, the n-th as ``call(n)``, keeping `outstanding` calls in flight."""
    numbers = iter(range(calls))
    seconds: list[float] = []

    async def worker() -> None:
        for number in numbers:
            begun = time.perf_counter()
            await call(number)
            seconds.append(time.perf_counter() - begun)

    begun = time.perf_counter()
    await asyncio.gather(*(worker() for _ in range(outstanding)))
    elapsed = time.perf_counter() - begun
    cuts = statistics.quantiles(seconds, n=100)
    return Load(calls / elapsed, statistics.median(seconds) * 1000, cuts[P99] * 1000)


def median_load(loads: list[Load]) -> Load:
    """Return the median of each figure over several runs."""
    return Load(*(statistics.median(figures) for figures in zip(*loads, strict=True)))
