"""A few jobs at a time, so that one is read while another is written."""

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
    """Do them all. The first failure ends the others, and is raised; so does the end of `until`."""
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
    return spawn(work, name="a backup's disk", on_failure=lambda _: None)  # `each` raises it
