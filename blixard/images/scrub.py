"""Periodically verifies every stored image at low priority, to detect bit rot."""

from __future__ import annotations

import asyncio
import ctypes
import platform
import time
from collections.abc import Awaitable, Callable
from contextlib import closing

import structlog

from blixard.aiokit.dedicated_thread import DedicatedThread
from blixard.images.blobs.scrub_plan import DueImage, next_due, pause_seconds
from blixard.images.blobs.verify import FileHasher
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError

SLICE_BYTES = 4 << 20
"""The bytes read between two pauses: a fifth of a second's worth at the usual rate."""

RECHECK_SECONDS = 3600.0
"""The longest sleep between checks, because the clock and the stored files can change."""

RETRY_SECONDS = 3600.0

# From linux/ioprio.h. A thread in the idle class gets the disk only when no other I/O is waiting.
# The BFQ scheduler honours this class.
_IOPRIO_SET = {"x86_64": 251, "aarch64": 30}
_WHO_PROCESS, _IDLE_PRIORITY = 1, 3 << 13

_log = structlog.get_logger(__name__)


class ImageScrubber:
    """Verifies the images of a store, one at a time.

    :param interval_seconds: the time between two verifications of an image; 0 disables them.
    :param bytes_per_second: the limit on the average read rate per image.
    :param report: reports the store's damaged images; called before and after each verification.
        A BlixardError from `report` is only logged, because the next call repeats the report.
    :param observe: called with the number of bytes read.
    :param clock: returns the time in Unix seconds.
    """

    def __init__(
        self,
        store: ImageStore,
        *,
        interval_seconds: float,
        bytes_per_second: int,
        report: Callable[[], Awaitable[None]],
        observe: Callable[[int], None] = lambda count: None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._store = store
        self._interval_seconds = interval_seconds
        self._bytes_per_second = bytes_per_second
        self._report = report
        self._observe = observe
        self._clock = clock
        self._postponed: dict[str, float] = {}

    async def run(self) -> None:
        """Run until cancelled. An interrupted verification later restarts from the beginning."""
        with closing(DedicatedThread("scrub", lambda: None)) as thread:
            await thread.run(_set_idle_io_priority)
            while True:
                await self._try_report()
                await self._expire()
                due = await self._next_due()
                wait = RECHECK_SECONDS if due is None else due.due_at - self._clock()
                if due is None or wait > 0:
                    await asyncio.sleep(min(wait, RECHECK_SECONDS))
                else:
                    await self._verify(thread, due.sha256)

    async def _try_report(self) -> None:
        try:
            await self._report()
        except BlixardError as error:
            _log.warning("failed to report the state of the images", error=str(error))

    async def _expire(self) -> None:
        try:
            await self._store.expire()
        except BlixardError as error:
            _log.error("failed to remove expired partial images", error=str(error))

    async def _next_due(self) -> DueImage | None:
        if not self._interval_seconds:
            return None
        try:
            verified = await self._store.last_verified()
        except BlixardError as error:
            _log.error("failed to list the images to scrub", error=str(error))
            return None
        self._postponed = {
            sha256: retry_at for sha256, retry_at in self._postponed.items() if sha256 in verified
        }
        return next_due(
            verified,
            now=self._clock(),
            interval_seconds=self._interval_seconds,
            postponed=self._postponed,
        )

    async def _verify(self, thread: DedicatedThread, sha256: str) -> None:
        started = time.monotonic()

        async def step(hasher: FileHasher) -> bool:
            before = hasher.done_bytes
            has_more = await thread.run(lambda: hasher.step(SLICE_BYTES))
            self._observe(hasher.done_bytes - before)
            pause = pause_seconds(
                hasher.done_bytes, time.monotonic() - started, self._bytes_per_second
            )
            await asyncio.sleep(pause)
            return has_more

        try:
            problem = await self._store.verify(sha256, step=step)
        except BlixardError as error:
            self._postponed[sha256] = self._clock() + RETRY_SECONDS
            _log.error("failed to verify an image", sha256=sha256, error=str(error))
            return
        self._postponed.pop(sha256, None)
        _log.info(
            "verified an image",
            sha256=sha256,
            problem=problem,
            seconds=round(time.monotonic() - started, 1),
        )


def _set_idle_io_priority() -> None:
    """Give the calling thread idle I/O priority, if the kernel supports that."""
    number = _IOPRIO_SET.get(platform.machine())
    if number is None:
        return
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.syscall(ctypes.c_long(number), _WHO_PROCESS, 0, _IDLE_PRIORITY) != 0:
        _log.info(
            "scrubbing images at normal IO priority because idle priority is unavailable",
            errno=ctypes.get_errno(),
        )
