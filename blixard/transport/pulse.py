"""Streams that are quiet show that they live: proxies cut a connection on which nothing is said.

What they say is an item like any other that tells nothing new, so that a client needs to know
nothing of it. A blank line would be no JSON to the clients that there are.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.schema.methods import Method
from blixard.transport.limits import Limits

_PRINTED = (r.ConsoleChunk, r.ExecInVmReply)
_STANDINGS = (r.OperationReply, r.ImageTransfersReply)


def nothing_new(method: Method, last: Value | None) -> Value | None:
    """An item that changes nothing for who has had `last`; None where the stream has no such item.

    Those that carry a file or records have none: they do not wait for anything.
    """
    if method.reply in _PRINTED:
        return method.reply()
    if getattr(last, "warnings", ()):
        return None  # they would be shown twice
    if "done_bytes" in (fields := method.reply.__struct_fields__) and "data" not in fields:
        return last or method.reply()
    return last if method.reply in _STANDINGS else None


class Pulse:
    """The items of one stream on their way out, and what is said between them. To be closed.

    :param begin: sends the headers, unless they have left.
    :param write: sends an item. Both raise ConnectionError where the caller is gone.
    """

    def __init__(
        self,
        method: Method,
        limits: Limits,
        begin: Callable[[], Awaitable[object]],
        write: Callable[[Value], Awaitable[None]],
    ) -> None:
        self._method = method
        self._limits = limits
        self._begin = begin
        self._write = write
        self._now = asyncio.get_running_loop().time
        self._writing = asyncio.Lock()
        self._last: Value | None = None
        self._said_at = self._now()
        self._beating: asyncio.Task[None] | None = None

    def accepted(self) -> None:
        """The call has passed what every call has to: as Call.accepted."""
        if self._beating is None:
            self._beating = asyncio.get_running_loop().create_task(self._beat())

    async def send(self, item: Value) -> None:
        """Send the next item. :raises ConnectionError: as `write`."""
        async with self._writing:
            await self._write(item)
            self._last, self._said_at = item, self._now()

    async def aclose(self) -> None:
        """Say no more."""
        if self._beating is not None:
            self._beating.cancel()
            await asyncio.wait([self._beating])

    async def _beat(self) -> None:
        quiet = self._limits.quiet_seconds
        await asyncio.sleep(self._limits.head_seconds)
        with suppress(ConnectionError):  # the call is cancelled then
            async with self._writing:
                await self._begin()
            while True:
                await asyncio.sleep(self._said_at + quiet - self._now())
                async with self._writing:
                    if self._now() >= self._said_at + quiet:
                        if (item := nothing_new(self._method, self._last)) is not None:
                            await self._write(item)
                        self._said_at = self._now()
