"""Whose turn it is to read a domain's disks: a hypervisor serves one reader at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from blixard.model.errors import BlixardError, Code
from blixard.vm.serial import uninterrupted

SHARE_SECONDS = 20.0
"""How long a reading goes on, at least, before it is asked to give way to another."""
GRACE_SECONDS = 10.0
"""How long it has for that."""


class Turn:
    """One reader's. What is put on `undo` is done when it ends, before anybody else goes on."""

    def __init__(self) -> None:
        self.wanted = asyncio.Event()
        self.undo = AsyncExitStack()
        self.began = asyncio.Event()
        self.over = asyncio.Event()
        self._why = ""

    def check(self) -> None:
        """Raises CONFLICT once it has been ended."""
        if self._why:
            raise BlixardError(Code.CONFLICT, f"the reading of the disks was ended: {self._why}")

    async def end(self, why: str) -> None:
        """Returns when all is undone. Harmless when repeated."""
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
    """Readers of one domain go in the order in which they came."""

    def __init__(self) -> None:
        self.share_seconds = SHARE_SECONDS
        self.grace_seconds = GRACE_SECONDS
        self._lines: dict[str, asyncio.Lock] = {}
        self._waiting: dict[str, int] = {}
        self._current: dict[str, tuple[Turn, float | None]] = {}

    @asynccontextmanager
    async def take(self, uuid: str) -> AsyncIterator[Turn]:
        """Wait for the turn. One that never calls begin() is not asked to give way."""
        turn = await self._wait(uuid)
        try:
            yield turn
        finally:
            await turn.end("its reader has left")
            if self._current.get(uuid, (None,))[0] is turn:
                del self._current[uuid]

    def begin(self, uuid: str, turn: Turn, *, gives_way: bool = True) -> None:
        """The reading is there: its share of time runs, and end() reaches it.

        :param gives_way: False for one that could only begin anew, and so would never end.
        """
        self._current[uuid] = (turn, asyncio.get_running_loop().time() if gives_way else None)
        turn.began.set()

    async def end(self, uuid: str, why: str) -> None:
        """End the reading of this domain now, if one has begun.

        Whoever calls this holds what keeps the next from beginning: the domain's serial work.
        """
        if (current := self._current.get(uuid)) and current[0].began.is_set():
            await current[0].end(why)

    async def end_all(self, why: str) -> None:
        """As end(), for every domain."""
        await asyncio.gather(*(self.end(uuid, why) for uuid in list(self._current)))

    async def _wait(self, uuid: str) -> Turn:
        line = self._lines.setdefault(uuid, asyncio.Lock())
        self._waiting[uuid] = self._waiting.get(uuid, 0) + 1
        try:
            async with line:  # held by the first of those who wait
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
        await turn.end("another reader has waited for its turn")
