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
from blixard.transport.allowance import Allowance
from blixard.transport.grpc.errors import status_of
from blixard.transport.grpc.http2.session import Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.messages import Assembler, Refused, framed
from blixard.transport.grpc.status import ANSWER, DONE, ending, timeout_of
from blixard.transport.limits import MIB

AHEAD_BYTES = 4 * MIB
"""The extra receive window of a client-streaming call: 40 MB/s at a round-trip time of 0.1 s."""

_FIRST_SECONDS = 1.0
_OBJECT_BYTES = 64
"""Overhead charged per message, because a client can send very many empty messages."""

_log = structlog.get_logger(__name__)

Metadata = tuple[tuple[str, str], ...]


class _Aborted(Refused):
    """Raised when a handler aborts its call."""

    def __init__(
        self, status: grpc.StatusCode, details: str, trailing: Iterable[tuple[str, str | bytes]]
    ) -> None:
        super().__init__(status, details)
        self.trailing = trailing


class ServerCall:
    """A call. Serves as the handler's context and, if requests are streamed, as their iterator.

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
        memory: Allowance,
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
        # Byte counts: not yet credited to the window, in complete messages, charged to the budget.
        self._unread = self._whole = self._kept = 0
        self._refusal: Refused | None = None
        self._task: asyncio.Task[Any] | None = None
        # Separate futures, because one task may read requests while another writes responses.
        self._arrival: asyncio.Future[None] | None = None
        self._room: asyncio.Future[None] | None = None
        self._heard = self._begun = self._stuck = False
        self._deadline: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        encoding = ""
        for name, value in metadata:
            if name == "grpc-timeout" and (seconds := timeout_of(value)) is not None:
                loop = asyncio.get_running_loop()
                self._deadline = loop.time() + seconds
                self._timer = loop.call_at(self._deadline, self._late)
            elif name == "grpc-encoding":
                encoding = value
        self._assembler = Assembler(limit, encoding)
        if handler.request_streaming:
            session.widen(stream, AHEAD_BYTES)

    # Events from the connection.

    def take(self, data: bytes) -> None:
        """Buffer data from the client."""
        if self._refusal is not None:
            return
        self._heard = True
        self._unread += len(data)
        try:
            for message in self._assembler.add(data):
                self._messages.append(message)
                self._whole += len(message) + _OBJECT_BYTES
            self._keep(self._assembler.size + self._whole)
        except Refused as refusal:
            self._refuse(refusal)
        except BlixardError as error:
            self._refuse(_Aborted(*status_of(error)))
        # Backpressure: do not reopen the window while messages are unread.
        if not self._messages:
            self._read()
        _wake(self._arrival)

    def sent(self) -> None:
        """Wake the writer, because its data has been sent."""
        _wake(self._room)

    def release(self) -> None:
        """Release the call's timer and memory after the handler has finished."""
        if self._timer is not None:
            self._timer.cancel()
        self._keep(0)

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
        self._begin()
        self._flush()

    async def write(self, message: bytes) -> None:
        """Send a message, and wait until flow control permits the next."""
        self._send(message)
        # Yield once, so that the flush sends the data if flow control permits.
        await asyncio.sleep(0)
        while self._stream.waiting and not self._stream.closed:
            self._room = asyncio.get_running_loop().create_future()
            try:
                await self._room
            except asyncio.CancelledError:
                self._stuck = True
                raise

    def __aiter__(self) -> ServerCall:
        return self

    async def __anext__(self) -> Any:
        """Return the next request."""
        while not self._messages:
            if self._stream.ended:
                raise StopAsyncIteration
            await self._arrives()
        message = self._messages.popleft()
        self._whole -= len(message) + _OBJECT_BYTES
        self._keep(self._assembler.size + self._whole)
        if not self._messages:
            self._read()
        read = self._handler.request_deserializer
        return message if read is None else read(message)

    # Lifecycle.

    async def run(self) -> None:
        """Run the handler and send the final status to the client."""
        self._task = asyncio.current_task()
        try:
            last = await self._last()
        except asyncio.CancelledError:
            if self._refusal is None:
                self._session.reset(self._stream, ErrorCodes.CANCEL)
                self._flush()
                raise
            last = self._ending(self._refusal)
        self._session.end(self._stream, last, at_once=self._stuck)
        self._flush()

    async def _last(self) -> Headers:
        """Run the handler and return the trailers."""
        try:
            if self._refusal is not None:
                raise self._refusal
            await self._answer()
        except Refused as refusal:
            await self._hear()
            return self._ending(refusal)
        except BlixardError as error:
            return self._ending(_Aborted(*status_of(error)))
        except Exception:
            _log.exception("call failed", path=dict(self._metadata).get(":path"))
            details = "the call failed with an internal error: see the daemon's log"
            return self._ending(Refused(grpc.StatusCode.UNKNOWN, details))
        self._begin()
        return DONE

    async def _answer(self) -> None:
        handler = self._handler
        request: Any = self if handler.request_streaming else await anext(self, None)
        if request is None:
            raise Refused(grpc.StatusCode.INVALID_ARGUMENT, "the call contains no request")
        if not handler.response_streaming:
            reply = await (handler.stream_unary or handler.unary_unary)(request, self)
            self._send(self._written(reply))
            return
        items = (handler.stream_stream or handler.unary_stream)(request, self)
        if not isinstance(items, AsyncGenerator):
            await items  # a coroutine that writes its responses directly
            return
        async with aclosing(items):
            async for item in items:
                await self.write(self._written(item))

    async def _hear(self) -> None:
        """Wait briefly for the client's first request.

        grpc's client loses the status of a call that ends while the client sends that request.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_SECONDS):
                while not self._heard and not self._stream.ended:
                    await self._arrives()

    def _written(self, reply: Any) -> bytes:
        write = self._handler.response_serializer
        data: bytes = reply if write is None else write(reply)
        return data

    def _begin(self) -> None:
        if not self._begun:
            self._begun = True
            self._session.begin(self._stream, ANSWER)

    def _send(self, message: bytes) -> None:
        self._begin()
        self._session.send(self._stream, framed(message))
        self._flush()

    def _ending(self, refusal: Refused) -> Headers:
        trailing = refusal.trailing if isinstance(refusal, _Aborted) else ()
        return ending(refusal.status, refusal.details, trailing, alone=not self._begun)

    def _refuse(self, refusal: Refused) -> None:
        self._refusal = refusal
        if self._task is not None:
            self._task.cancel()

    def _late(self) -> None:
        self._refuse(Refused(grpc.StatusCode.DEADLINE_EXCEEDED, "the call's deadline was exceeded"))

    def _read(self) -> None:
        """Credit the consumed bytes to the client's flow control window."""
        unread, self._unread = self._unread, 0
        self._session.consumed(self._stream, unread)
        self._flush()

    def _keep(self, count: int) -> None:
        """Set the call's memory charge to `count` bytes.

        :raises BlixardError: RESOURCE_EXHAUSTED if the caller's budget is used up.
        """
        if count > self._kept:
            self._memory.spend(count - self._kept)
        else:
            self._memory.regain(self._kept - count)
        self._kept = count

    async def _arrives(self) -> None:
        self._arrival = asyncio.get_running_loop().create_future()
        await self._arrival


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
