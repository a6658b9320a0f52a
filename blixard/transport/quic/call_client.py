"""The QUIC client: an Endpoint over the connections to one peer.

The cluster incarnation is a number that increases with each recovery from lost quorum.
"""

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
from blixard.transport.input_sender import CallEnded, InputSender
from blixard.transport.integers import check_integers
from blixard.transport.quic import framing
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.framed_stream import FramedStream
from blixard.transport.quic.framing import FrameKind, FrameParser, Head
from blixard.transport.unreachable import unavailable

_PART_BYTES = 256 * 1024
# The fallback ALPN protocol for an unknown service. The connection then succeeds, and the server
# can reject the call with an error message.
_ANY_ALPN = ALPNS["ClusterService"]


class QuicClient:
    """An Endpoint. Connects on first use.

    :param token: an API token. Without a token, the certificate identifies the caller.
    :param caller: the caller's self-reported name.
    :param incarnation: the cluster incarnation, if the caller is a node.
    :param principal: the original caller's identity in MessagePack, if a node forwards the call.
    :param address: the original caller's address.
    """

    def __init__(
        self,
        connections: ConnectionPool,
        *,
        token: str = "",
        caller: str = "",
        incarnation: int = 0,
        principal: bytes = b"",
        address: str = "",
    ) -> None:
        self._connections = connections
        self._head_fields = (
            caller,
            f"Bearer {token}" if token else "",
            incarnation,
            principal,
            address,
        )

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Run a unary or upload call and return the reply."""
        check_body(method, body)
        call = _Call(self._connections, method, timeout)
        async with call:
            head = self._head(method, request_id, timeout)
            await call.begin(head, request, has_more=body is not None)
            if body is not None:
                call.start_sending(body, call.write_part)
            reply = await call.next_reply()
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
        """Run a streaming call and yield its replies."""
        check_inputs(method, inputs)
        call = _Call(self._connections, method, timeout)
        async with call:
            head = self._head(method, request_id, timeout)
            await call.begin(head, request, has_more=inputs is not None)
            if inputs is not None:
                call.start_sending(inputs, call.write_item)
            while (reply := await call.next_reply()) is not None:
                yield reply

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
        self._connections.close()

    def _head(self, method: Method, request_id: str, seconds: float | None) -> Head:
        return Head(method.key, request_id, seconds, *self._head_fields)


class _Call:
    """Context manager for the lifetime of one call."""

    def __init__(self, connections: ConnectionPool, method: Method, seconds: float | None) -> None:
        self._connections = connections
        self._method = method
        self._framed = FramedStream(FrameParser(), self._on_reset)
        self._sender: InputSender[Any] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._deadline: float | None = None
        self._started = False
        if seconds is not None:
            loop = asyncio.get_running_loop()
            self._deadline = loop.time() + seconds
            self._timer = loop.call_at(self._deadline, self._on_deadline)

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
        if self._started:
            self._framed.abandon()
        if self._sender is not None:
            await self._sender.close()
            if self._sender.error is not None and isinstance(error, BlixardError):
                raise self._sender.error from None

    async def begin(self, head: Head, request: Value, *, has_more: bool) -> None:
        """Connect if needed, and send the request."""
        data = framing.encode_opening(head, _encode_request(request))
        alpn = ALPNS.get(self._method.service, _ANY_ALPN)
        if not self._connections.try_open(alpn, self._framed):
            try:
                async with asyncio.timeout_at(self._deadline):
                    await self._connections.open(alpn, self._framed)
            except TimeoutError as error:
                raise self._deadline_error() from error
        self._started = True
        if has_more:
            await self._framed.send(data)
        else:
            self._framed.end(data)

    async def next_reply(self) -> Value | None:
        """Return the next reply, or None after the last.

        :raises BlixardError: on failure.
        """
        frame = await self._framed.read_frame()
        if frame is None:
            return None
        if frame[0] == FrameKind.ERROR:
            raise framing.decode_error(frame[1])
        return convert.decode(self._method.reply, frame[1])

    def start_sending(
        self, items: AsyncIterator[Any], write: Callable[[Any], Awaitable[None]]
    ) -> None:
        """Start sending `items` in the background while replies are read."""
        self._sender = InputSender(items, write=write, finish=self._finish, abort=self._abort)

    async def write_item(self, item: Value) -> None:
        """Send one item of a bidirectional call."""
        await self._write(framing.encode_message(_encode_request(item)))

    async def write_part(self, part: bytes) -> None:
        """Send part of an upload's body."""
        for start in range(0, len(part), _PART_BYTES):
            await self._write(bytes(part[start : start + _PART_BYTES]))

    async def _write(self, data: bytes) -> None:
        try:
            await self._framed.send(data)
        except BlixardError as error:
            raise CallEnded from error

    async def _finish(self) -> None:
        self._framed.end()

    async def _abort(self) -> None:
        self._framed.fail(BlixardError(Code.INTERNAL, "failed to read the call's input"))

    def _on_reset(self, code: int) -> None:
        self._framed.fail(unavailable(self._connections.target, "the connection was lost"))

    def _on_deadline(self) -> None:
        self._framed.fail(self._deadline_error())

    def _deadline_error(self) -> BlixardError:
        return BlixardError(
            Code.DEADLINE_EXCEEDED, f"{self._method.key} did not finish before its deadline"
        )


def _encode_request(request: Value) -> bytes:
    check_integers(request)
    try:
        return convert.encode(request)
    except (TypeError, ValueError) as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"cannot encode the request: {error}") from error
