"""Sends keepalive items on idle streams, because proxies close idle connections.

A keepalive is an ordinary item without new information, so clients need no special handling. Over
HTTP, each item is one line of JSON. A blank line cannot serve as the keepalive there, because
existing clients would reject it as invalid JSON.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from blixard.aiokit.tasks import cancel_and_wait
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.schema.methods import Method
from blixard.transport.limits import Limits

_OUTPUT_ITEMS = (r.ConsoleChunk, r.ExecInVmReply)
_STATUS_ITEMS = (r.OperationReply, r.ImageTransfersReply)


def keepalive_item(method: Method, last: Value | None) -> Value | None:
    """Return an item that tells the client nothing new, or None if there is no such item.

    Streams of file data or records need no keepalive item, because they are never idle.

    :param last: the item that was sent last, if any.
    """
    if method.reply in _OUTPUT_ITEMS:
        return method.reply()
    if getattr(last, "warnings", ()):
        return None  # repeating the item would show its warnings twice
    if "done_bytes" in (fields := method.reply.__struct_fields__) and "data" not in fields:
        return last or method.reply()
    return last if method.reply in _STATUS_ITEMS else None


class StreamKeepalive:
    """Sends one stream's items, with keepalives in between. Must be closed.

    :param send_headers: sends the headers unless already sent.
    :param write: sends an item. Like `send_headers`, raises ConnectionError if the caller is gone.
    """

    def __init__(
        self,
        method: Method,
        limits: Limits,
        send_headers: Callable[[], Awaitable[object]],
        write: Callable[[Value], Awaitable[None]],
    ) -> None:
        self._method = method
        self._limits = limits
        self._send_headers = send_headers
        self._write = write
        self._now = asyncio.get_running_loop().time
        self._write_lock = asyncio.Lock()
        self._last_item: Value | None = None
        self._last_sent_at = self._now()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the keepalives. Called through `Call.on_accepted`, once the call is accepted."""
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def send(self, item: Value) -> None:
        """Send the next item.

        :raises ConnectionError: if the caller is gone.
        """
        async with self._write_lock:
            await self._write(item)
            self._last_item, self._last_sent_at = item, self._now()

    async def aclose(self) -> None:
        """Stop the keepalives."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        interval = self._limits.stream_keepalive_seconds
        await asyncio.sleep(self._limits.header_delay_seconds)
        # A lost connection cancels the call anyway, and the next item reports any other error.
        with suppress(ConnectionError, BlixardError):
            async with self._write_lock:
                await self._send_headers()
            while True:
                await asyncio.sleep(self._last_sent_at + interval - self._now())
                async with self._write_lock:
                    if self._now() >= self._last_sent_at + interval:
                        if (item := keepalive_item(self._method, self._last_item)) is not None:
                            await self._write(item)
                        self._last_sent_at = self._now()
