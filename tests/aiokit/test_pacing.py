"""Paced work leaves the loop to other tasks, and otherwise behaves as a plain await."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from contextlib import suppress

import pytest

from blixard.aiokit import pacing
from blixard.aiokit.pacing import SLICE_SECONDS, compute, current_pacer, paced
from blixard.aiokit.turn_queue import Work
from tests.support.tasks import start_task


class WorkClock:
    """Advances only when a test spends time, so that the machine's load has no effect."""

    now = 0.0

    def spend(self, slices: float) -> None:
        self.now += slices * SLICE_SECONDS


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> WorkClock:
    clock = WorkClock()
    monkeypatch.setattr(pacing, "running_clock", lambda: lambda: clock.now)
    monkeypatch.setattr(pacing, "thread_time", lambda: clock.now)
    return clock


@pytest.mark.parametrize("fails", [False, True])
async def test_burst_is_spread_over_iterations(clock: WorkClock, fails: bool) -> None:
    quorum, steps, iteration = asyncio.get_running_loop().create_future(), Counter(), 0

    async def request() -> None:
        with suppress(ConnectionError):
            await quorum
        clock.spend(0.4)
        steps[iteration] += 1

    requests = asyncio.gather(*(paced(request()) for _ in range(200)))
    await asyncio.sleep(0)
    quorum.set_exception(ConnectionError()) if fails else quorum.set_result(None)
    while not requests.done():
        iteration += 1
        await asyncio.sleep(0)
    assert steps.total() == 200
    assert max(steps.values()) == 3


@pytest.mark.parametrize(("messages", "expected_steps"), [(50, 1), (1000, 5)])
async def test_backlog_of_urgent_messages_is_read_first_but_starves_no_request(
    clock: WorkClock, messages: int, expected_steps: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pacing, "_PAUSE_SECONDS_MAX", 0)
    steps = []

    async def request() -> None:
        clock.spend(2)
        steps.append(clock.now)

    requests = asyncio.gather(*(paced(request()) for _ in range(5)))
    for _ in range(messages):
        for _ in range(4):  # the iterations that gRPC needs for a message
            await asyncio.sleep(0)
        current_pacer().give_way()
    assert len(steps) == expected_steps
    await requests


async def test_background_work_does_not_queue_behind_requests(clock: WorkClock) -> None:
    served: list[float] = []

    async def step(slices: float) -> None:
        clock.spend(slices)
        served.append(slices)

    workers = (pacing.paced_in_background(step(0)) for _ in range(3))
    await asyncio.gather(paced(step(2)), paced(step(2)), *workers)
    assert served == [2, 0, 0, 0, 2]


@pytest.mark.parametrize("in_thread", [False, True])
@pytest.mark.parametrize("other", [Work("other"), Work("flood", "another method")])
async def test_callers_take_turns(clock: WorkClock, in_thread: bool, other: Work) -> None:
    served: list[int] = []

    async def request(number: int) -> None:
        if in_thread:
            await compute(served.append, number)
        else:
            clock.spend(2)
            served.append(number)

    flood = [paced(request(number), Work("flood")) for number in range(100)]
    await asyncio.gather(*flood, paced(request(100), other))
    assert served.index(100) <= 2
    assert [number for number in served if number != 100] == list(range(100))
    assert current_pacer().backlog_seconds() == 0


async def test_shares_follow_neither_the_cost_of_steps_nor_the_number_of_methods(
    clock: WorkClock,
) -> None:
    used: Counter[str] = Counter()

    async def repeat(caller: str, slices: int) -> None:
        while used.total() < 80:
            clock.spend(slices * 1.01)
            used[caller] += slices
            await asyncio.sleep(0)

    flood = [paced(repeat("flood", 3), Work("flood", str(method))) for method in range(10)]
    await asyncio.gather(*flood, paced(repeat("other", 1), Work("other")))
    assert abs(used["flood"] - used["other"]) <= 8


async def test_long_loop_ends_its_step_once_for_each_slice(clock: WorkClock) -> None:
    items_by_iteration, iteration = Counter(), 0

    async def visit() -> None:
        async for _ in pacing.in_slices(range(9)):
            clock.spend(0.4)
            items_by_iteration[iteration] += 1

    task = start_task(visit())
    while not task.done():
        iteration += 1
        await asyncio.sleep(0)
    assert list(items_by_iteration.values()) == [3, 3, 3]


async def test_work_that_is_cancelled_in_the_queue_cleans_up(clock: WorkClock) -> None:
    events: list[str] = []
    go = asyncio.Event()

    async def request() -> None:
        try:
            await go.wait()
            clock.spend(2)
            events.append("ran")
        except asyncio.CancelledError:
            await asyncio.sleep(0)
            events.append("cleaned up")
            raise

    tasks = [start_task(paced(request())) for _ in range(3)]
    await asyncio.sleep(0)
    go.set()
    await asyncio.sleep(0)
    tasks[1].cancel()
    await asyncio.wait(tasks)
    assert sorted(events) == ["cleaned up", "ran", "ran"]
    assert [task.cancelled() for task in tasks] == [False, True, False]


async def test_timeouts_and_errors_pass_through() -> None:
    async def request() -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        await compute(int, "no number")

    with pytest.raises(ValueError, match="no number"):
        await paced(request())
    assert current_pacer().running is None


@pytest.mark.parametrize("iterations", range(4))
async def test_cancelled_computation_passes_its_turn_on(iterations: int) -> None:
    release = threading.Event()
    first, second, third = (start_task(compute(release.wait)) for _ in range(3))
    await asyncio.sleep(0)
    first.cancel()
    for _ in range(iterations):
        await asyncio.sleep(0)
    second.cancel()
    release.set()
    assert await third


async def test_bulk_work_does_not_delay_other_computations() -> None:
    release = threading.Event()
    bulk = start_task(pacing.compute_in_bulk(release.wait, 60))
    await asyncio.sleep(0)
    await compute(release.set)
    assert await bulk


async def test_stream_keeps_its_turn_until_the_slice_ends(clock: WorkClock) -> None:
    served: list[str] = []

    async def step(name: str, slices: float) -> None:
        clock.spend(slices)
        served.append(name)

    async def stream() -> None:
        for _ in range(6):
            await paced(step("s", 0.2), Work("stream"))
            clock.spend(0.2)  # sends the item

    first, *flood = (paced(step("f", 1.5), Work("flood")) for _ in range(4))
    await asyncio.gather(first, stream(), *flood)
    assert "".join(served) == "fsssfsssff"
