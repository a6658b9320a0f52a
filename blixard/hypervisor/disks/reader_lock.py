"""Serializes the readers of a domain's disks, because a hypervisor serves only one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.model.errors import BlixardError, Code

SHARE_SECONDS = 20.0
"""The minimum time that a read session runs before it is asked to yield to another."""
GRACE_SECONDS = 10.0
"""The time that a session has to yield before it is ended by force."""


class Turn:
    """One reader's hold on the lock. `undo` is unwound at its end, before the next reader runs."""

    def __init__(self) -> None:
        self.wanted = asyncio.Event()
        self.undo = AsyncExitStack()
        self.began = asyncio.Event()
        self.over = asyncio.Event()
        self._why = ""

    def check(self) -> None:
        """Raise CONFLICT if the session has been ended."""
        if self._why:
            raise BlixardError(Code.CONFLICT, f"reading the disks was interrupted: {self._why}")

    async def end(self, why: str) -> None:
        """End the session and wait for its cleanup. Idempotent."""
        await uninterrupted(self._end(why))

    async def _end(self, why: str) -> None:
        if self._why:
            await self.over.wait()
            return
        self._why = why
        self.wanted.set()
        try:
            await self.undo.aclose()
        finally:
            self.began.set()
            self.over.set()


class Turns:
    """A first-in, first-out reader lock for each domain."""

    def __init__(self) -> None:
        self.share_seconds = SHARE_SECONDS
        self.grace_seconds = GRACE_SECONDS
        self._lines: dict[str, asyncio.Lock] = {}
        self._waiting: dict[str, int] = {}
        self._current: dict[str, tuple[Turn, float | None]] = {}

    @asynccontextmanager
    async def take(self, uuid: str) -> AsyncIterator[Turn]:
        """Acquire the domain's reader lock. A reader is not preempted before it calls begin()."""
        turn = await self._wait(uuid)
        try:
            yield turn
        finally:
            await turn.end("the reader closed the checkpoint export")
            if self._current.get(uuid, (None,))[0] is turn:
                del self._current[uuid]

    def begin(self, uuid: str, turn: Turn, *, gives_way: bool = True) -> None:
        """Mark the session as started: its time slice begins, and end() can now end it.

        :param gives_way: False for a reader that cannot resume, and so might never finish if it
            were preempted.
        """
        self._current[uuid] = (turn, asyncio.get_running_loop().time() if gives_way else None)
        turn.began.set()

    async def end(self, uuid: str, why: str) -> None:
        """End the domain's read session now, if one has begun.

        The caller must hold the domain's SerialWork lock, which keeps the next session from
        beginning.
        """
        if (current := self._current.get(uuid)) and current[0].began.is_set():
            await current[0].end(why)

    async def end_all(self, why: str) -> None:
        """End the read sessions of all domains."""
        await asyncio.gather(*(self.end(uuid, why) for uuid in list(self._current)))

    async def _wait(self, uuid: str) -> Turn:
        queue = self._lines.setdefault(uuid, asyncio.Lock())
        self._waiting[uuid] = self._waiting.get(uuid, 0) + 1
        try:
            async with queue:  # held by the first waiter
                if current := self._current.get(uuid):
                    await self._after(uuid, current[0])
                turn = Turn()
                self._current[uuid] = (turn, None)
                return turn
        finally:
            self._waiting[uuid] -= 1
            if not self._waiting[uuid]:
                del self._waiting[uuid], self._lines[uuid]

    async def _after(self, uuid: str, turn: Turn) -> None:
        await turn.began.wait()
        _, since = self._current.get(uuid, (turn, None))
        with suppress(TimeoutError):
            async with asyncio.timeout_at(None if since is None else since + self.share_seconds):
                await turn.over.wait()
        turn.wanted.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(self.grace_seconds):
                await turn.over.wait()
        await turn.end("another reader was waiting for the disks")
