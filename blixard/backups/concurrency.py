"""Runs a few jobs concurrently, so that reading one overlaps with writing another."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, TypeVar

from blixard.aiokit.tasks import spawn

T = TypeVar("T")

CONCURRENCY = 3


async def run_concurrently(
    jobs: Iterable[T],
    run_job: Callable[[T], Awaitable[None]],
    *,
    until: Callable[[], Coroutine[Any, Any, None]] | None = None,
) -> None:
    """Run `run_job` for each job. The first failure cancels the other jobs and is raised.

    If `until` returns first, the remaining jobs are cancelled.
    """
    waiting = iter(jobs)

    async def worker() -> None:
        for job in waiting:
            await run_job(job)

    working = {_start_task(worker()) for _ in range(CONCURRENCY)}
    limit = set() if until is None else {_start_task(until())}
    tasks = working | limit
    try:
        while working and not any(task.done() for task in limit):
            done, _ = await asyncio.wait(working | limit, return_when=asyncio.FIRST_COMPLETED)
            working -= done
            for task in done:
                task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _start_task(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    return spawn(
        work, name="backup disk copy", on_failure=lambda _: None
    )  # `run_concurrently` raises it
