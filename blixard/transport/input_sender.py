"""Sends a bidirectional call's inputs in a background task while the caller reads replies."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Generic, TypeVar

from blixard.aiokit.tasks import cancel_and_raise

T = TypeVar("T")


class CallEnded(Exception):
    """The call accepts no more input. The reader of the replies gets the reason."""


class InputSender(Generic[T]):
    """Sends items in a separate task until `close` is called.

    :param write: sends one item and waits for buffer space. May raise CallEnded.
    :param finish: signals the end of the input. May raise CallEnded.
    :param abort: called to end the call if `inputs` raises an exception, so that the reader of the
        replies wakes up and checks `error`.
    :param first: an item to send before `inputs`.
    """

    def __init__(
        self,
        inputs: AsyncIterator[T],
        *,
        write: Callable[[T], Awaitable[None]],
        finish: Callable[[], Awaitable[None]],
        abort: Callable[[], Awaitable[None]],
        first: T | None = None,
    ) -> None:
        self._inputs = inputs
        self._write = write
        self._finish = finish
        self._abort = abort
        self._first = first
        self.error: Exception | None = None
        self._task = asyncio.get_running_loop().create_task(self._send())

    async def close(self) -> None:
        """Stop sending.

        :raises Exception: if `abort` failed.
        """
        await cancel_and_raise(self._task)

    async def _send(self) -> None:
        try:
            if self._first is not None:
                await self._write(self._first)
            async for item in self._inputs:
                await self._write(item)
            await self._finish()
        except CallEnded:
            return
        except Exception as error:
            self.error = error
            await self._abort()
