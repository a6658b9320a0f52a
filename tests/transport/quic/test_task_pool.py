"""Calls share tasks, and none notices it."""

from __future__ import annotations

import asyncio

import pytest

from blixard.transport.quic.task_pool import TaskPool

PATIENCE = 60.0


@pytest.fixture
def failures() -> list[BaseException]:
    return []


@pytest.fixture
def crew(failures: list[BaseException]) -> TaskPool:
    return TaskPool(failures.append)


async def test_short_ones_are_done_in_order_by_one_task(crew: TaskPool) -> None:
    done: list[tuple[int, asyncio.Task[None] | None]] = []

    async def work(number: int) -> None:
        done.append((number, asyncio.current_task()))

    for number in range(5):
        crew.submit(work(number))
    await crew.wait_idle()
    assert [number for number, _ in done] == list(range(5))
    assert len({task for _, task in done}) == 1


async def test_one_that_waits_holds_up_no_other(crew: TaskPool) -> None:
    gate, done = asyncio.Event(), list[str]()

    async def stuck(name: str) -> None:
        await gate.wait()
        done.append(name)

    async def work(name: str) -> None:
        done.append(name)
        if name == "last":
            gate.set()

    for job in (stuck("first"), work("second"), stuck("third"), work("last")):
        crew.submit(job)
    async with asyncio.timeout(PATIENCE):
        await crew.wait_idle()
    assert done == ["second", "last", "first", "third"]


async def test_to_cancel_one_ends_that_one_alone(
    crew: TaskPool, failures: list[BaseException]
) -> None:
    gate, done = asyncio.Event(), list[str]()

    async def work(name: str) -> None:
        try:
            await gate.wait()
            done.append(name)
        except asyncio.CancelledError:
            done.append(f"{name} cancelled")
            raise

    early = crew.submit(work("early"))
    early.cancel()
    jobs = [crew.submit(work(name)) for name in ("a", "b", "c")]
    async with asyncio.timeout(PATIENCE):
        while jobs[2].task is None:
            await asyncio.sleep(0)
        jobs[1].cancel()
        while len(done) < 1:
            await asyncio.sleep(0)
        gate.set()
        await crew.wait_idle()
    assert done == ["b cancelled", "a", "c"]
    assert failures == []


async def test_a_late_cancel_does_not_hit_the_next(crew: TaskPool) -> None:
    done: list[str] = []

    async def first() -> None:
        done.append("first")

    async def second() -> None:
        ended.cancel()
        await asyncio.sleep(0)
        done.append("second")

    ended = crew.submit(first())
    crew.submit(second())
    await crew.wait_idle()
    assert done == ["first", "second"]


async def test_one_that_fails_is_told_and_the_others_go_on(
    crew: TaskPool, failures: list[BaseException]
) -> None:
    done: list[int] = []

    async def fails() -> None:
        raise ValueError("a defect")

    async def work(number: int) -> None:
        done.append(number)

    crew.submit(fails())
    for number in range(3):
        crew.submit(work(number))
    await crew.wait_idle()
    assert done == [0, 1, 2]
    assert [str(error) for error in failures] == ["a defect"]
