"""Serializes the readers of a domain's disks, because a hypervisor serves only one at a time.

A reader, such as a backup, holds the lock for one *read session*. A waiting reader preempts that
session once the session has used up its time slice.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from weakref import WeakValueDictionary

from blixard.aiokit.wakeup import wait_for_event
from blixard.fileio.nbd import NbdError
from blixard.hypervisor.contract.checkpoints import LentConnection
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model.errors import BlixardError, Code

TIME_SLICE_SECONDS = 20.0
"""The minimum time that a read session runs before it is asked to yield to another."""
GRACE_SECONDS = 10.0
"""The time that a session has to yield before it is ended by force."""


class ReaderHold:
    """One reader's hold on the lock, which lasts for one read session.

    The callbacks in `cleanup` run when the session ends, before the next reader starts.
    """

    def __init__(self) -> None:
        self.stop_requested = asyncio.Event()
        self.cleanup = AsyncExitStack()
        self.started = asyncio.Event()
        self.ended = asyncio.Event()
        self._end_reason = ""

    def check(self) -> None:
        """Raise CONFLICT if the session has been ended."""
        if self._end_reason:
            raise BlixardError(
                Code.CONFLICT, f"reading the disks was interrupted: {self._end_reason}"
            )

    @contextmanager
    def guard(
        self, loan: AbstractContextManager[LentConnection | None]
    ) -> Iterator[LentConnection | None]:
        """Wrap `DiskReader.lend`, so that data counts only if it was read during the session."""
        self.check()
        try:
            with loan as connection:
                yield connection
        except BlixardError as error:
            if isinstance(error.__cause__, NbdError):
                self.check()  # prefer the clearer error for an ended session
            raise
        self.check()

    async def end(self, reason: str) -> None:
        """End the session and wait for its cleanup. Idempotent."""
        await run_uninterrupted(self._end(reason))

    async def _end(self, reason: str) -> None:
        if self._end_reason:
            await self.ended.wait()
            return
        self._end_reason = reason
        self.stop_requested.set()
        try:
            await self.cleanup.aclose()
        finally:
            self.started.set()
            self.ended.set()


class ReaderLock:
    """A first-in, first-out reader lock for each domain."""

    def __init__(self) -> None:
        self.time_slice_seconds = TIME_SLICE_SECONDS
        self.grace_seconds = GRACE_SECONDS
        # A queue is kept only while a reader waits in it.
        self._queues: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._current: dict[str, tuple[ReaderHold, float | None]] = {}

    @asynccontextmanager
    async def acquire(self, uuid: str) -> AsyncIterator[ReaderHold]:
        """Acquire the domain's reader lock. A reader is not preempted before it calls begin()."""
        hold = await self._wait(uuid)
        try:
            yield hold
        finally:
            await hold.end("the reader closed the checkpoint export")
            if self._current.get(uuid, (None,))[0] is hold:
                del self._current[uuid]

    def begin(self, uuid: str, hold: ReaderHold, *, preemptible: bool = True) -> None:
        """Mark the session as started: its time slice begins, and end() can now end it.

        :param preemptible: False for a reader that cannot resume after an interruption. Such a
            reader might never finish if it were preempted.
        """
        self._current[uuid] = (hold, asyncio.get_running_loop().time() if preemptible else None)
        hold.started.set()

    async def end(self, uuid: str, reason: str) -> None:
        """End the domain's read session now, if one has begun.

        The caller must hold the backend's per-domain call lock (a `KeyedQueue`, not this reader
        lock). Sessions begin under that lock, so the next session cannot begin meanwhile.
        """
        if (current := self._current.get(uuid)) and current[0].started.is_set():
            await current[0].end(reason)

    async def end_all(self, reason: str) -> None:
        """End the read sessions of all domains."""
        await asyncio.gather(*(self.end(uuid, reason) for uuid in list(self._current)))

    async def _wait(self, uuid: str) -> ReaderHold:
        async with self._queues.setdefault(uuid, asyncio.Lock()):  # held by the first waiter
            if current := self._current.get(uuid):
                await self._preempt(uuid, current[0])
            hold = ReaderHold()
            self._current[uuid] = (hold, None)
            return hold

    async def _preempt(self, uuid: str, hold: ReaderHold) -> None:
        await hold.started.wait()
        _, started_at = self._current.get(uuid, (hold, None))
        with suppress(TimeoutError):
            async with asyncio.timeout_at(
                None if started_at is None else started_at + self.time_slice_seconds
            ):
                await hold.ended.wait()
        hold.stop_requested.set()
        await wait_for_event(hold.ended, self.grace_seconds)
        await hold.end("another reader was waiting for the disks")
