"""Tests the load generator's concurrency and its latency statistics."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from bench.common.load import Load, median_load, run_load


@pytest.mark.parametrize("outstanding", [1, 7])
async def test_each_call_runs_once_at_the_requested_concurrency(outstanding: int) -> None:
    made: Counter[int] = Counter()
    under_way, most = 0, 0

    async def call(number: int) -> None:
        nonlocal under_way, most
        made[number] += 1
        under_way += 1
        most = max(most, under_way)
        await asyncio.sleep(0)
        under_way -= 1

    load = await run_load(call, calls=100, outstanding=outstanding)
    assert made == Counter(range(100))
    assert most == outstanding
    assert load.per_second > 0
    assert 0 < load.p50_ms <= load.p99_ms


async def test_p99_reflects_the_slowest_percent_of_calls() -> None:
    async def call(number: int) -> None:
        if number % 50 == 0:
            await asyncio.sleep(0.05)

    load = await run_load(call, calls=200, outstanding=1)
    assert load.p50_ms < 50 <= load.p99_ms


def test_the_median_is_computed_per_figure() -> None:
    assert median_load([Load(1, 9, 5), Load(2, 8, 6), Load(3, 7, 4)]) == Load(2, 8, 5)
