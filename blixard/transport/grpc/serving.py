"""Helpers that the API server and the peer server both need around a grpc.aio server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from blixard.model.errors import BlixardError, Code

_CANCELLATION_SECONDS = 5.0
"""How long to wait for cancelled calls. A call may be blocked on a disk that hangs."""


class RunningCalls(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Tracks the tasks of a server's calls. Must be the server's first generic handler."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def service(self, details: Any) -> None:
        """Record the call, and leave it to the next handler."""
        if (task := asyncio.current_task()) is not None:
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def wait(self) -> None:
        """Wait for the calls of a stopped server to end.

        grpc cancels their tasks only after `stop` has returned. If the event loop ends before
        those tasks do, grpc logs a traceback for each call.
        """
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=_CANCELLATION_SECONDS)


def bind_port(address: object, bind: Callable[[], int]) -> int:
    """Return the port from `bind`.

    :raises BlixardError: FAILED_PRECONDITION on failure.
    """
    try:
        return bind()
    except RuntimeError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot listen on {address}: the address is in use, or does not belong to this host",
        ) from error


async def send_headers(context: Any) -> None:
    """Send a stream's headers now, before the server has any reason to cancel the call.

    By default, grpc sends the headers with the first write. If that write is cancelled, grpc does
    not record that the headers were sent. grpc then tries to send them again with the status. That
    attempt fails, and the caller waits indefinitely.
    """
    try:
        await context.send_initial_metadata(())
    except grpc.aio.InternalError as gone:
        raise asyncio.CancelledError from gone
