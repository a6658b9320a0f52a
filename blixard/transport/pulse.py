"""Sends keepalive items on idle streams, because proxies close idle connections.

A keepalive is an ordinary item without new information, so clients need no special handling. A
blank line would be invalid JSON for existing clients.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from blixard.aiokit.tasks import cancel_and_wait
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.schema.methods import Method
from blixard.transport.limits import Limits

_PRINTED = (r.ConsoleChunk, r.ExecInVmReply)
_STANDINGS = (r.OperationReply, r.ImageTransfersReply)


def nothing_new(method: Method, last: Value | None) -> Value | None:
    """Return an item that is a no-op after `last`, or None if the stream has no such item.

    Streams of file data or records have no such item, but they are never idle.
    """
    if method.reply in _PRINTED:
        return method.reply()
    if getattr(last, "warnings", ()):
        return None  # repeating the item would show its warnings twice
    if "done_bytes" in (fields := method.reply.__struct_fields__) and "data" not in fields:
        return last or method.reply()
    return last if method.reply in _STANDINGS else None


class Pulse:
    """Sends one stream's items, with keepalives in between. Must be closed.

    :param begin: sends the headers unless already sent.
    :param write: sends an item. Both functions raise ConnectionError if the caller is gone.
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
        """Start the keepalives, once the call has passed the common checks (Call.accepted)."""
        if self._beating is None:
            self._beating = asyncio.get_running_loop().create_task(self._beat())

    async def send(self, item: Value) -> None:
        """Send the next item. :raises ConnectionError: as `write`."""
        async with self._writing:
            await self._write(item)
            self._last, self._said_at = item, self._now()

    async def aclose(self) -> None:
        """Stop the keepalives."""
        await cancel_and_wait(self._beating)

    async def _beat(self) -> None:
        quiet = self._limits.quiet_seconds
        await asyncio.sleep(self._limits.head_seconds)
        with suppress(ConnectionError):  # a lost connection cancels the call anyway
            async with self._writing:
                await self._begin()
            while True:
                await asyncio.sleep(self._said_at + quiet - self._now())
                async with self._writing:
                    if self._now() >= self._said_at + quiet:
                        if (item := nothing_new(self._method, self._last)) is not None:
                            await self._write(item)
                        self._said_at = self._now()
