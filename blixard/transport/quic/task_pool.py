"""Runs calls in shared tasks, because a task per call costs as much as a small call itself."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from blixard.aiokit.tasks import spawn


class Job:
    """The work of one call. Can be cancelled like a task."""

    __slots__ = ("task", "work")

    def __init__(self, work: Coroutine[Any, Any, None]) -> None:
        self.work: Coroutine[Any, Any, None] | None = work
        self.task: asyncio.Task[None] | None = None
        """The task that runs the job, while the job is running."""

    def cancel(self) -> None:
        """Cancel the job unless it has finished."""
        if self.task is not None:
            self.task.cancel()
        elif self.work is not None:
            self.work.close()
            self.work = None


class TaskPool:
    """Starts jobs in order, without letting one job block another.

    One task runs the jobs in sequence as long as none of them suspends. Once a job suspends, each
    remaining job gets its own task.

    :param on_failure: called with the exception that ended a job.
    """

    def __init__(self, on_failure: Callable[[BaseException], None]) -> None:
        self._on_failure = on_failure
        self._queue: deque[Job] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._scheduled = False

    def submit(self, work: Coroutine[Any, Any, None]) -> Job:
        """Schedule `work` to start in the next event loop iteration."""
        job = Job(work)
        self._queue.append(job)
        if not self._scheduled:
            self._scheduled = True
            self._spawn_worker()
            asyncio.get_running_loop().call_soon(self._spawn_for_remaining)
        return job

    async def wait_idle(self) -> None:
        """Wait until no job is running."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    def _spawn_worker(self) -> None:
        task = spawn(self._run_jobs(), name="calls", on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _spawn_for_remaining(self) -> None:
        """Start a task for each job that is still queued because an earlier job has suspended."""
        self._scheduled = False
        for _ in self._queue:
            self._spawn_worker()

    async def _run_jobs(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        while self._queue and not task.cancelling():
            job = self._queue.popleft()
            if job.work is None:
                continue
            job.task = task
            try:
                await job.work
            finally:
                job.task = job.work = None
