"""Keeps an unexpected error in a task from ending the process, if the task can safely try again."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from blixard.aiokit.tasks import run_as_task, spawn

RESTART_SECONDS = 1.0
RESTART_SECONDS_MAX = 60.0


class ContainedError(Exception):
    """Tells an `on_failure` callback that a task has hit an unexpected error, and will try again.

    :param task: names the task for operators.
    """

    def __init__(self, task: str, cause: Exception) -> None:
        super().__init__(f"{task}: {cause!r}")
        self.task, self.__cause__ = task, cause


def spawn_restarting(
    work: Callable[[], Coroutine[Any, Any, None]],
    *,
    name: str,
    on_failure: Callable[[BaseException], None],
) -> asyncio.Task[None]:
    """Run ``work()`` as a background task, and run it again with backoff after each exception.

    :param on_failure: called with a `ContainedError` for each exception.
    """

    async def run() -> None:
        delay, now = RESTART_SECONDS, asyncio.get_running_loop().time
        while True:
            started_at = now()
            try:
                return await run_as_task(work(), name=name)
            except Exception as error:
                on_failure(ContainedError(name, error))
            if now() - started_at > RESTART_SECONDS_MAX:
                delay = RESTART_SECONDS
            await asyncio.sleep(delay)
            delay = min(2 * delay, RESTART_SECONDS_MAX)

    return spawn(run(), name=name, on_failure=on_failure)
