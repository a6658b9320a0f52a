"""Calls share asyncio tasks without affecting each other."""

from __future__ import annotations

import asyncio

import pytest

from blixard.transport.quic.task_pool import TaskPool

TIMEOUT_SECONDS = 60.0


@pytest.fixture
def failures() -> list[BaseException]:
    return []


@pytest.fixture
def pool(failures: list[BaseException]) -> TaskPool:
    return TaskPool(failures.append)


async def test_short_jobs_run_in_order_on_one_task(pool: TaskPool) -> None:
    done: list[tuple[int, asyncio.Task[None] | None]] = []

    async def work(number: int) -> None:
        done.append((number, asyncio.current_task()))

    for number in range(5):
        pool.submit(work(number))
    await pool.wait_idle()
    assert [number for number, _ in done] == list(range(5))
    assert len({task for _, task in done}) == 1


async def test_blocked_job_does_not_block_other_jobs(pool: TaskPool) -> None:
    gate, done = asyncio.Event(), list[str]()

    async def stuck(name: str) -> None:
        await gate.wait()
        done.append(name)

    async def work(name: str) -> None:
        done.append(name)
        if name == "last":
            gate.set()

    for job in (stuck("first"), work("second"), stuck("third"), work("last")):
        pool.submit(job)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await pool.wait_idle()
    assert done == ["second", "last", "first", "third"]


async def test_cancelling_a_job_affects_only_that_job(
    pool: TaskPool, failures: list[BaseException]
) -> None:
    gate, done = asyncio.Event(), list[str]()

    async def work(name: str) -> None:
        try:
            await gate.wait()
            done.append(name)
        except asyncio.CancelledError:
            done.append(f"{name} cancelled")
            raise

    early = pool.submit(work("early"))
    early.cancel()
    jobs = [pool.submit(work(name)) for name in ("a", "b", "c")]
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while jobs[2].task is None:
            await asyncio.sleep(0)
        jobs[1].cancel()
        while len(done) < 1:
            await asyncio.sleep(0)
        gate.set()
        await pool.wait_idle()
    assert done == ["b cancelled", "a", "c"]
    assert failures == []


async def test_cancelling_a_finished_job_does_not_cancel_the_next(pool: TaskPool) -> None:
    done: list[str] = []

    async def first() -> None:
        done.append("first")

    async def second() -> None:
        ended.cancel()
        await asyncio.sleep(0)
        done.append("second")

    ended = pool.submit(first())
    pool.submit(second())
    await pool.wait_idle()
    assert done == ["first", "second"]


async def test_failure_is_reported_and_other_jobs_continue(
    pool: TaskPool, failures: list[BaseException]
) -> None:
    done: list[int] = []

    async def fails() -> None:
        raise ValueError("a bug")

    async def work(number: int) -> None:
        done.append(number)

    pool.submit(fails())
    for number in range(3):
        pool.submit(work(number))
    await pool.wait_idle()
    assert done == [0, 1, 2]
    assert [str(error) for error in failures] == ["a bug"]
