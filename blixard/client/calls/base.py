"""Defines the base class of the client's mixins, which sends requests and checks reply types."""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import TypeVar

from blixard.client.caller import Body, Caller
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import METHODS, Method

V = TypeVar("V", bound=Value)

WAIT_GRACE = 10.0
"""Seconds added to the time limit of a waiting call, so that the daemon's timeout comes first."""

_log = logging.getLogger("blixard.client")
_METHOD_BY_REQUEST = {method.request: method for method in METHODS}


def log_warning(text: str) -> None:
    """Log a warning from a reply. This is the default `on_warning` handler."""
    _log.warning("%s", text)


class Calls:
    """Makes API calls through one `caller`. `blixard.schema.methods` is the method table.

    :param timeout: the default time limit of a UNARY call, in seconds.
    :param on_warning: called with each warning in a reply.
    """

    def __init__(
        self, caller: Caller, *, timeout: float, on_warning: Callable[[str], None] = log_warning
    ) -> None:
        self._caller = caller
        self._timeout = timeout
        self._on_warning = on_warning

    async def call(
        self,
        method: Method,
        request: Value,
        *,
        timeout_seconds: float | None = None,
        request_id: str = "",
    ) -> Value:
        """Make any UNARY call from the method table.

        If `timeout_seconds` is None, the client's timeout applies.
        """
        reply = await self._caller.unary(
            method,
            request,
            timeout_seconds=self._timeout if timeout_seconds is None else timeout_seconds,
            request_id=request_id,
        )
        return self._report_warnings(reply)

    def stream(
        self,
        method: Method,
        request: Value,
        *,
        timeout_seconds: float | None = None,
        request_id: str = "",
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Make any streaming call from the method table. A BIDIRECTIONAL call takes `inputs`."""
        return self._caller.stream(
            method, request, timeout_seconds=timeout_seconds, request_id=request_id, inputs=inputs
        )

    async def _unary(
        self, request: Value, reply: type[V], *, timeout_seconds: float | None = None
    ) -> V:
        method = _METHOD_BY_REQUEST[type(request)]
        return _expect_type(
            await self.call(method, request, timeout_seconds=timeout_seconds), reply
        )

    async def _upload_call(self, request: Value, reply: type[V], body: Body) -> V:
        """Make an UPLOAD call, which has no time limit."""
        method = _METHOD_BY_REQUEST[type(request)]
        return _expect_type(
            self._report_warnings(await self._caller.unary(method, request, body=body)), reply
        )

    async def _stream_items(
        self, request: Value, item: type[V], *, inputs: AsyncIterator[Value] | None = None
    ) -> AsyncGenerator[V, None]:
        stream = self.stream(_METHOD_BY_REQUEST[type(request)], request, inputs=inputs)
        async with aclosing(stream):
            async for value in stream:
                yield _expect_type(self._report_warnings(value), item)

    def _report_warnings(self, reply: Value) -> Value:
        for warning in getattr(reply, "warnings", ()):
            self._on_warning(warning)
        return reply


def present(value: V | None, what: str) -> V:
    """Return a required field of a reply.

    :raises BlixardError: INTERNAL if the field is missing.
    """
    if value is None:
        raise BlixardError(Code.INTERNAL, f"the daemon's reply has no {what}")
    return value


def _expect_type(value: Value, expected: type[V]) -> V:
    if not isinstance(value, expected):
        raise BlixardError(
            Code.INTERNAL,
            f"the transport returned {type(value).__name__}, expected {expected.__name__}",
        )
    return value
