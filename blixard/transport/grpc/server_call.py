"""One server-side gRPC call: the handler's context, its request stream and its final status."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing, suppress
from typing import Any

import grpc
import structlog
from h2.errors import ErrorCodes

from blixard.model.errors import BlixardError
from blixard.transport.grpc.errors import status_of
from blixard.transport.grpc.http2.session import Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.messages import CallRejected, MessageAssembler, frame_message
from blixard.transport.grpc.status import (
    OK_TRAILERS,
    RESPONSE_HEADERS,
    build_trailers,
    parse_timeout,
)
from blixard.transport.limits import MIB
from blixard.transport.memory_budget import MemoryBudget

READ_AHEAD_BYTES = 4 * MIB
"""The extra receive window of a client-streaming call.

This size allows 40 MB/s at a round-trip time of 0.1 s.
"""

_FIRST_REQUEST_SECONDS = 1.0
_MESSAGE_OVERHEAD_BYTES = 64
"""Charged to the memory budget per message, so that a flood of empty messages also counts."""

_log = structlog.get_logger(__name__)

Metadata = tuple[tuple[str, str], ...]


class _Aborted(CallRejected):
    """Raised when a handler aborts its call."""

    def __init__(
        self, status: grpc.StatusCode, details: str, trailing: Iterable[tuple[str, str | bytes]]
    ) -> None:
        super().__init__(status, details)
        self.trailing = trailing


class ServerCall:
    """One call. This object is both the handler's context and the iterator of streamed requests.

    Both roles follow the grpc.aio interface, as far as Blixard's handlers use it.

    :param session: queues output for the client; `flush` schedules the write.
    :param handler: a grpc RpcMethodHandler with coroutines.
    :param metadata: the request headers.
    :param limit: the maximum message size in bytes.
    :param memory: the caller's memory budget.
    :param host: the source address of the connection; empty on a Unix socket.
    """

    def __init__(
        self,
        session: Session,
        flush: Any,
        stream: Stream,
        handler: Any,
        metadata: Metadata,
        limit: int,
        memory: MemoryBudget,
        host: str,
    ) -> None:
        self.host = host
        self._session = session
        self._flush = flush
        self._stream = stream
        self._handler = handler
        self._metadata = metadata
        self._memory = memory
        self._messages: deque[bytes] = deque()
        # `_uncredited_bytes` were received but not yet returned to the flow control window.
        # `_queued_bytes` are in complete, unread messages. `_charged_bytes` are charged to the
        # memory budget.
        self._uncredited_bytes = self._queued_bytes = self._charged_bytes = 0
        self._rejection: CallRejected | None = None
        self._task: asyncio.Task[Any] | None = None
        # Separate futures, because one task may read requests while another writes responses.
        self._data_waiter: asyncio.Future[None] | None = None
        self._drain_waiter: asyncio.Future[None] | None = None
        self._received_request = self._headers_sent = self._write_blocked = False
        self._deadline: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        encoding = ""
        for name, value in metadata:
            if name == "grpc-timeout" and (seconds := parse_timeout(value)) is not None:
                loop = asyncio.get_running_loop()
                self._deadline = loop.time() + seconds
                self._timer = loop.call_at(self._deadline, self._on_deadline)
            elif name == "grpc-encoding":
                encoding = value
        self._assembler = MessageAssembler(limit, encoding)
        if handler.request_streaming:
            session.grow_window(stream, READ_AHEAD_BYTES)

    # Events from the connection.

    def on_data(self, data: bytes) -> None:
        """Buffer data from the client."""
        if self._rejection is not None:
            return
        self._received_request = True
        self._uncredited_bytes += len(data)
        try:
            for message in self._assembler.add(data):
                self._messages.append(message)
                self._queued_bytes += len(message) + _MESSAGE_OVERHEAD_BYTES
            self._set_charge(self._assembler.size + self._queued_bytes)
        except CallRejected as refusal:
            self._reject(refusal)
        except BlixardError as error:
            self._reject(_Aborted(*status_of(error)))
        # Backpressure: do not reopen the window while messages are unread.
        if not self._messages:
            self._credit_window()
        _wake(self._data_waiter)

    def on_drained(self) -> None:
        """Wake the writer, because its data has been sent."""
        _wake(self._drain_waiter)

    def release(self) -> None:
        """Release the call's timer and memory after the handler has finished."""
        if self._timer is not None:
            self._timer.cancel()
        self._set_charge(0)

    # The handler's interface.

    def invocation_metadata(self) -> Metadata:
        """Return the request headers."""
        return self._metadata

    def time_remaining(self) -> float | None:
        """Return the seconds until the client's deadline, or None if there is no deadline."""
        if self._deadline is None:
            return None
        return max(0.0, self._deadline - asyncio.get_running_loop().time())

    async def abort(
        self,
        status: grpc.StatusCode,
        details: str = "",
        trailing_metadata: Iterable[tuple[str, str | bytes]] = (),
    ) -> None:
        """End the call with a status. Always raises."""
        raise _Aborted(status, details, trailing_metadata)

    async def send_initial_metadata(self, metadata: tuple[()]) -> None:
        """Send the response headers unless already sent."""
        self._send_headers()
        self._flush()

    async def write(self, message: bytes) -> None:
        """Send a message, and wait until flow control permits the next."""
        self._send(message)
        # Yield once, so that the flush sends the data if flow control permits.
        await asyncio.sleep(0)
        while self._stream.send_buffer and not self._stream.closed:
            self._drain_waiter = asyncio.get_running_loop().create_future()
            try:
                await self._drain_waiter
            except asyncio.CancelledError:
                self._write_blocked = True
                raise

    def __aiter__(self) -> ServerCall:
        return self

    async def __anext__(self) -> Any:
        """Return the next request."""
        while not self._messages:
            if self._stream.ended:
                raise StopAsyncIteration
            await self._wait_for_data()
        message = self._messages.popleft()
        self._queued_bytes -= len(message) + _MESSAGE_OVERHEAD_BYTES
        self._set_charge(self._assembler.size + self._queued_bytes)
        if not self._messages:
            self._credit_window()
        read = self._handler.request_deserializer
        return message if read is None else read(message)

    # Lifecycle.

    async def run(self) -> None:
        """Run the handler and send the final status to the client."""
        self._task = asyncio.current_task()
        try:
            last = await self._run_to_trailers()
        except asyncio.CancelledError:
            if self._rejection is None:
                self._session.reset(self._stream, ErrorCodes.CANCEL)
                self._flush()
                raise
            last = self._trailers_for(self._rejection)
        self._session.send_trailers(self._stream, last, discard_queued=self._write_blocked)
        self._flush()

    async def _run_to_trailers(self) -> Headers:
        """Run the handler and return the trailers."""
        try:
            if self._rejection is not None:
                raise self._rejection
            await self._run_handler()
        except CallRejected as refusal:
            await self._wait_for_first_request()
            return self._trailers_for(refusal)
        except BlixardError as error:
            return self._trailers_for(_Aborted(*status_of(error)))
        except Exception:
            _log.exception("call failed", path=dict(self._metadata).get(":path"))
            details = "the call failed with an internal error: see the daemon's log"
            return self._trailers_for(CallRejected(grpc.StatusCode.UNKNOWN, details))
        self._send_headers()
        return OK_TRAILERS

    async def _run_handler(self) -> None:
        handler = self._handler
        request: Any = self if handler.request_streaming else await anext(self, None)
        if request is None:
            raise CallRejected(grpc.StatusCode.INVALID_ARGUMENT, "the call contains no request")
        if not handler.response_streaming:
            reply = await (handler.stream_unary or handler.unary_unary)(request, self)
            self._send(self._serialize(reply))
            return
        items = (handler.stream_stream or handler.unary_stream)(request, self)
        if not isinstance(items, AsyncGenerator):
            await items  # a coroutine that writes its responses directly
            return
        async with aclosing(items):
            async for item in items:
                await self.write(self._serialize(item))

    async def _wait_for_first_request(self) -> None:
        """Wait briefly for the client's first request before rejecting a call.

        If the server ends the call while grpc's client is still sending that request, that client
        does not report the status that the server sent.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_REQUEST_SECONDS):
                while not self._received_request and not self._stream.ended:
                    await self._wait_for_data()

    def _serialize(self, reply: Any) -> bytes:
        write = self._handler.response_serializer
        data: bytes = reply if write is None else write(reply)
        return data

    def _send_headers(self) -> None:
        if not self._headers_sent:
            self._headers_sent = True
            self._session.send_headers(self._stream, RESPONSE_HEADERS)

    def _send(self, message: bytes) -> None:
        self._send_headers()
        self._session.send(self._stream, frame_message(message))
        self._flush()

    def _trailers_for(self, rejection: CallRejected) -> Headers:
        trailing = rejection.trailing if isinstance(rejection, _Aborted) else ()
        return build_trailers(
            rejection.status, rejection.details, trailing, trailers_only=not self._headers_sent
        )

    def _reject(self, rejection: CallRejected) -> None:
        self._rejection = rejection
        if self._task is not None:
            self._task.cancel()

    def _on_deadline(self) -> None:
        self._reject(
            CallRejected(grpc.StatusCode.DEADLINE_EXCEEDED, "the call's deadline was exceeded")
        )

    def _credit_window(self) -> None:
        """Credit the consumed bytes to the client's flow control window."""
        consumed, self._uncredited_bytes = self._uncredited_bytes, 0
        self._session.credit(self._stream, consumed)
        self._flush()

    def _set_charge(self, count: int) -> None:
        """Set the call's memory charge to `count` bytes.

        :raises BlixardError: RESOURCE_EXHAUSTED if the caller's budget is used up.
        """
        if count > self._charged_bytes:
            self._memory.charge(count - self._charged_bytes)
        else:
            self._memory.release(self._charged_bytes - count)
        self._charged_bytes = count

    async def _wait_for_data(self) -> None:
        self._data_waiter = asyncio.get_running_loop().create_future()
        await self._data_waiter


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
