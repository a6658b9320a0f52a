"""Applies the budget to a copy that another process makes, by pausing that copy."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from blixard import syscalls
from blixard.aiokit.tasks import cancel_all, spawn
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.bulk.budget import current_job, is_in_job
from blixard.security.sandbox import Limits, RunResult, Sandbox, fd_path

_POLL_SECONDS = 0.02
_STEP_SECONDS = 0.5
"""The most of the rate limit that one call of `advance` uses, so that its caller can cancel."""


class ExternalCopy:
    """A copy that runs at its own speed. The caller must call `resume` before it ends the copy.

    :param set_paused: pauses or resumes the copy.
    """

    def __init__(self, set_paused: Callable[[bool], Awaitable[None]]) -> None:
        self._job, self._set_paused = current_job(), set_paused
        self._reported_bytes = 0
        self._is_paused = False

    async def advance(self, done_bytes: int) -> None:
        """Report the total that was copied. The copy is paused while it is ahead of the budget."""
        count = max(done_bytes - self._reported_bytes, 0)
        if rate := self._job.bytes_per_second:
            count = min(count, int(rate * _STEP_SECONDS))
        self._reported_bytes += count
        waiting = spawn(self._job.advance(count), name="bulk budget", on_failure=lambda _: None)
        try:
            done, _ = await asyncio.wait({waiting}, timeout=_POLL_SECONDS)
            if not (done or self._is_paused):
                self._is_paused = True
                await self._set_paused(True)
            await waiting
        finally:
            await cancel_all(waiting)
        if self._reported_bytes >= done_bytes:
            await self.resume()

    async def resume(self) -> None:
        """Let the copy continue, if it is paused."""
        if self._is_paused:
            self._is_paused = False
            await self._set_paused(False)


async def run_copy_program(
    sandbox: Sandbox,
    program: str,
    arguments: Sequence[str],
    *,
    fds: Sequence[int],
    limits: Limits,
    output_fd: int,
) -> RunResult:
    """Like `Sandbox.run`, for a program that writes the file `output_fd` as part of a job."""
    if not is_in_job():
        return await sandbox.run(program, arguments, fds=fds, limits=limits)
    job = current_job()
    pidfds: list[int] = []

    def on_start(pid: int) -> None:
        with suppress(OSError):  # The program has already exited, or the kernel has no pidfds.
            pidfds.append(stack.enter_context(closing_fd(syscalls.pidfd_open(pid))))

    async def set_paused(is_paused: bool) -> None:
        for pidfd in pidfds:
            with suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd, signal.SIGSTOP if is_paused else signal.SIGCONT)

    copy = ExternalCopy(set_paused)
    with ExitStack() as stack:
        async with job.writing(Path(fd_path(output_fd))) as file:
            run = sandbox.run(program, arguments, fds=fds, limits=limits, on_start=on_start)
            running = spawn(run, name=program, on_failure=lambda _: None)
            try:
                while not running.done():
                    await asyncio.wait({running}, timeout=_POLL_SECONDS)
                    await job.measure()
                    await copy.advance(file.grown_bytes)
                return running.result()
            finally:
                await cancel_all(running)
