"""The QUIC client: an Endpoint over the connections to one peer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from types import TracebackType
from typing import Any

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.methods import Method
from blixard.transport.calls import check_body, check_inputs
from blixard.transport.integers import check_integers
from blixard.transport.quic import framing
from blixard.transport.quic.connections import Connections
from blixard.transport.quic.families import ALPNS
from blixard.transport.quic.flow import Flow
from blixard.transport.quic.framing import Frame, Frames, Head
from blixard.transport.sending import CallEnded, Sender
from blixard.transport.unreachable import unavailable

_PART_BYTES = 256 * 1024
# A service without a known ALPN uses this one, so that the server rejects it with a message.
_ANY_ALPN = ALPNS["ClusterService"]


class QuicClient:
    """An Endpoint. Connects on first use.

    :param token: an API token. Without a token, the certificate identifies the caller.
    :param caller: the caller's self-reported name.
    :param incarnation: the cluster incarnation, if the caller is a node.
    :param principal: the principal for which a node calls, encoded as in Head.
    :param address: that principal's address.
    """

    def __init__(
        self,
        connections: Connections,
        *,
        token: str = "",
        caller: str = "",
        incarnation: int = 0,
        principal: bytes = b"",
        address: str = "",
    ) -> None:
        self._connections = connections
        self._more = (caller, f"Bearer {token}" if token else "", incarnation, principal, address)

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """As Endpoint.unary."""
        check_body(method, body)
        call = _Call(self._connections, method, timeout)
        async with call:
            head = self._head(method, request_id, timeout)
            await call.begin(head, request, more=body is not None)
            if body is not None:
                call.send(body, call.write_part)
            reply = await call.reply()
            if reply is None:
                raise BlixardError(Code.INTERNAL, f"{method.key} ended without a reply")
            return reply

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """As Endpoint.stream."""
        check_inputs(method, inputs)
        call = _Call(self._connections, method, timeout)
        async with call:
            head = self._head(method, request_id, timeout)
            await call.begin(head, request, more=inputs is not None)
            if inputs is not None:
                call.send(inputs, call.write_item)
            while (reply := await call.reply()) is not None:
                yield reply

    async def close(self) -> None:
        """As Endpoint.close."""
        self._connections.close()

    def _head(self, method: Method, request_id: str, seconds: float | None) -> Head:
        return Head(method.key, request_id, seconds, *self._more)


class _Call:
    """Context manager for the lifetime of one call."""

    def __init__(self, connections: Connections, method: Method, seconds: float | None) -> None:
        self._connections = connections
        self._method = method
        self._flow = Flow(Frames(), self._lost)
        self._sender: Sender[Any] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._until: float | None = None
        self._begun = False
        if seconds is not None:
            loop = asyncio.get_running_loop()
            self._until = loop.time() + seconds
            self._timer = loop.call_at(self._until, self._late)

    async def __aenter__(self) -> None:
        """Do nothing: `begin` sends the request."""

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._begun:
            self._flow.leave()
        if self._sender is not None:
            await self._sender.close()
            if self._sender.error is not None and isinstance(error, BlixardError):
                raise self._sender.error from None

    async def begin(self, head: Head, request: Value, *, more: bool) -> None:
        """Connect if needed, and send the request."""
        data = framing.opening(head, _encoded(request))
        alpn = ALPNS.get(self._method.service, _ANY_ALPN)
        if not self._connections.open_now(alpn, self._flow):
            try:
                async with asyncio.timeout_at(self._until):
                    await self._connections.open(alpn, self._flow)
            except TimeoutError as error:
                raise self._too_late() from error
        self._begun = True
        if more:
            await self._flow.send(data)
        else:
            self._flow.end(data)

    async def reply(self) -> Value | None:
        """Return the next reply, or None after the last.
        :raises BlixardError: on failure.
        """
        frame = await self._flow.next()
        if frame is None:
            return None
        if frame[0] == Frame.ERROR:
            raise framing.error_of(frame[1])
        return convert.decode(self._method.reply, frame[1])

    def send(self, items: AsyncIterator[Any], write: Callable[[Any], Awaitable[None]]) -> None:
        """Start sending `items` in the background while replies are read."""
        self._sender = Sender(items, write=write, finish=self._finish, abort=self._abort)

    async def write_item(self, item: Value) -> None:
        """Send one item of a bidirectional call."""
        await self._write(framing.message(_encoded(item)))

    async def write_part(self, part: bytes) -> None:
        """Send part of an upload's body."""
        for start in range(0, len(part), _PART_BYTES):
            await self._write(bytes(part[start : start + _PART_BYTES]))

    async def _write(self, data: bytes) -> None:
        try:
            await self._flow.send(data)
        except BlixardError as error:
            raise CallEnded from error

    async def _finish(self) -> None:
        self._flow.end()

    async def _abort(self) -> None:
        self._flow.fail(BlixardError(Code.INTERNAL, "failed to read the call's input"))

    def _lost(self, code: int) -> None:
        self._flow.fail(unavailable(self._connections.target, "the connection was lost"))

    def _late(self) -> None:
        self._flow.fail(self._too_late())

    def _too_late(self) -> BlixardError:
        return BlixardError(
            Code.DEADLINE_EXCEEDED, f"{self._method.key} did not finish before its deadline"
        )


def _encoded(request: Value) -> bytes:
    check_integers(request)
    try:
        return convert.encode(request)
    except (TypeError, ValueError) as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"cannot encode the request: {error}") from error
