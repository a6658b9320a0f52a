"""Runs a few jobs concurrently, so that reading one overlaps with writing another."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, TypeVar

from blixard.aiokit.tasks import spawn

T = TypeVar("T")

AT_ONCE = 3


async def each(
    jobs: Iterable[T],
    do: Callable[[T], Awaitable[None]],
    *,
    until: Callable[[], Coroutine[Any, Any, None]] | None = None,
) -> None:
    """Run `do` for each job. The first failure cancels the other jobs and is raised.

    If `until` returns first, the remaining jobs are cancelled.
    """
    waiting = iter(jobs)

    async def work() -> None:
        for job in waiting:
            await do(job)

    working = {_begun(work()) for _ in range(AT_ONCE)}
    limit = set() if until is None else {_begun(until())}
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


def _begun(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    return spawn(work, name="backup disk copy", on_failure=lambda _: None)  # `each` raises it
