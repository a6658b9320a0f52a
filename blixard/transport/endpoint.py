"""Defines `Endpoint`, the client interface that every transport implements.

A failed call raises the BlixardError that the server's handler raised, with the same code, message,
field and retry_after. If blixardd is unreachable, the code is UNAVAILABLE. If the caller has no
permission to open the Unix socket, the code is PERMISSION_DENIED.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Protocol

from blixard.model.base import Value
from blixard.schema.methods import Method


class Endpoint(Protocol):
    """Calls methods of one daemon. Cancelling an awaited call cancels its handler."""

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - sent to the server as the deadline
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Run a UNARY or UPLOAD call.

        :param timeout: seconds after which the caller stops waiting.
        :param body: an upload's bytes in order; None for other kinds of call.
        :raises BlixardError: see the module docstring. An exception from `body` is raised
            unchanged.
        """

    def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Run a SERVER_STREAM or BIDIRECTIONAL call. Closing the generator cancels the call.

        :param inputs: the items that a BIDIRECTIONAL call sends after `request`; None for a
            SERVER_STREAM call. Items are consumed no faster than the server reads them, and the
            server's handler is notified after the last item.
        :raises BlixardError: as `unary`, possibly after some items. An exception from `inputs`
            cancels the call and is raised unchanged.
        """

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
