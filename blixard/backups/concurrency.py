"""Runs a few jobs concurrently, so that one job's reads overlap with another job's writes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, TypeVar

from blixard.aiokit.tasks import cancel_all, spawn

T = TypeVar("T")

CONCURRENCY = 3


async def run_concurrently(
    jobs: Iterable[T],
    run_job: Callable[[T], Awaitable[None]],
    *,
    until: Callable[[], Coroutine[Any, Any, None]] | None = None,
    concurrency: int = CONCURRENCY,
) -> None:
    """Run `run_job` for each job. The first failure cancels the other jobs and is raised.

    `until` runs alongside the jobs. If `until` returns before the jobs have finished, the remaining
    jobs are cancelled.
    """
    waiting = iter(jobs)

    async def worker() -> None:
        for job in waiting:
            await run_job(job)

    workers = {_start_task(worker()) for _ in range(concurrency)}
    until_tasks = set() if until is None else {_start_task(until())}
    tasks = workers | until_tasks
    try:
        while workers and not any(task.done() for task in until_tasks):
            done, _ = await asyncio.wait(workers | until_tasks, return_when=asyncio.FIRST_COMPLETED)
            workers -= done
            for task in done:
                task.result()
    finally:
        await cancel_all(*tasks)


def _start_task(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    # `run_concurrently` raises the task's exception, so the callback has nothing to do.
    return spawn(work, name="backup disk copy", on_failure=lambda _: None)
