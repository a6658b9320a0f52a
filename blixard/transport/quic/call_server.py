"""Serves the API over QUIC: decodes a stream into a call and encodes the replies.

A call's head is its first frame, which holds the method name and other metadata.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import aclosing
from functools import partial
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import structlog

from blixard.aiokit.tasks import spawn
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.schema import convert
from blixard.schema.methods import BY_KEY, Kind, Method
from blixard.services.base.call import Call, Dispatcher
from blixard.transport import large_messages
from blixard.transport.calls import (
    UNKNOWN,
    Observer,
    Origin,
    deadline_after,
    find_method,
    null_observer,
    observe_call,
    run_stream,
    run_unary,
)
from blixard.transport.limits import Limits
from blixard.transport.memory_budget import MemoryBudget
from blixard.transport.quic import framing
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.framed_stream import FramedStream
from blixard.transport.quic.framing import FrameKind, FrameParser, Head
from blixard.transport.quic.ports import Connection, Reader, Stream

TRANSPORT_NAME = "quic"
T = TypeVar("T")

Identify = Callable[[Head], Origin]
"""Returns a call's origin, given its head.

:raises BlixardError: if the caller is refused.
"""

Admit = Callable[[Connection], Identify]
"""Checks a new connection before any call.

:raises BlixardError: if it is refused.
"""

_log = structlog.get_logger(__name__)


class CallServer:
    """Serves a dispatcher. Pass `accept` to an engine's `listen`."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        admit: Admit,
        *,
        observer: Observer = null_observer,
        limits: Limits | None = None,
    ) -> None:
        self._dispatcher = dispatcher
        self._admit = admit
        self._observer = observer
        self._limits = limits or Limits()
        self._calls: set[asyncio.Task[None]] = set()
        self._budgets: WeakValueDictionary[int, MemoryBudget] = WeakValueDictionary()

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """Admit a new connection and return the callback that starts a call for each stream."""
        identify, alpn = self._admit(connection), connection.alpn
        budget = self._budget_for(connection)

        def on_stream(stream: Stream) -> Reader:
            # The call starts when the stream opens, and is cancelled if the stream breaks.
            call: asyncio.Task[None]
            parser = FrameParser(self._limits.max_request_bytes, versioned=True)
            framed = FramedStream(parser, lambda _: call.cancel(), budget)
            framed.stream = stream
            call = spawn(self._serve(framed, identify, alpn), name="call", on_failure=_log_failure)
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
            return framed

        return on_stream

    def _budget_for(self, connection: Connection) -> MemoryBudget:
        """Return the memory budget shared by all connections with the same certificate."""
        number = connection.certificate.serial_number
        budget = self._budgets.get(number)
        if budget is None:
            budget = self._budgets[number] = MemoryBudget(self._limits.max_caller_memory_bytes)
        return budget

    async def wait_idle(self) -> None:
        """Wait until no call is in progress."""
        while self._calls:
            await asyncio.wait(self._calls)

    async def _serve(self, framed: FramedStream, identify: Identify, alpn: str) -> None:
        """Serve one call, from its head to the end of its response."""
        try:
            head = await self._read_head(framed)
            known_method = BY_KEY.get(head.method)
            with observe_call(
                self._observer,
                TRANSPORT_NAME,
                UNKNOWN if known_method is None else known_method.key,
            ):
                origin = identify(head)
                method = find_method(head.method)
                if ALPNS[method.service] != alpn:
                    raise invalid(
                        "method", f"{method.key} requires the ALPN protocol {ALPNS[method.service]}"
                    )
                request = await large_messages.decode(
                    method.request, await self._expect_frame(framed, FrameKind.MESSAGE)
                )
                await self._send_replies(
                    framed, self._build_call(framed, method, head, origin, request)
                )
        except BlixardError as error:
            framed.end(framing.encode_error(error))
        except ConnectionError:
            _log.info("disconnected a caller that stopped reading", wire=TRANSPORT_NAME)
        except Exception:
            _log.exception("unexpected error while serving a QUIC call")
            message = "the call failed with an internal error: see the daemon's log"
            framed.end(framing.encode_error(BlixardError(Code.INTERNAL, message)))
        finally:
            framed.discard_input()

    async def _send_replies(self, framed: FramedStream, call: Call) -> None:
        if call.method.kind in {Kind.UNARY, Kind.UPLOAD}:
            reply = await large_messages.encode(await run_unary(self._dispatcher, call))
            await framed.send_last(
                framing.encode_message(reply), timeout_seconds=self._limits.write_seconds
            )
            return
        async with aclosing(run_stream(self._dispatcher, call)) as items:
            async for item in items:
                data = framing.encode_message(convert.encode(item))
                await framed.send(data, timeout_seconds=self._limits.write_seconds)
        await framed.send_last(timeout_seconds=self._limits.write_seconds)

    def _build_call(
        self, framed: FramedStream, method: Method, head: Head, origin: Origin, request: Value
    ) -> Call:
        is_bidirectional = method.kind is Kind.BIDIRECTIONAL
        return Call(
            method=method,
            request=request,
            principal=origin.principal,
            entry_node=origin.forwarded_by,
            address=origin.address,
            transport=TRANSPORT_NAME,
            request_id=head.request_id,
            caller=head.caller,
            deadline=deadline_after(head.seconds),
            body=_CallerInput(partial(self._read_part, framed))
            if method.kind is Kind.UPLOAD
            else None,
            inputs=_CallerInput(partial(_read_item, framed, method)) if is_bidirectional else None,
        )

    async def _read_head(self, framed: FramedStream) -> Head:
        try:
            return framing.decode_head(await self._expect_frame(framed, FrameKind.HEAD))
        except BlixardError as error:
            self._observer(TRANSPORT_NAME, UNKNOWN, error.code.value, 0.0)
            raise

    async def _expect_frame(self, framed: FramedStream, kind: FrameKind) -> bytes:
        """Return the content of the next frame, which must be of the given kind."""
        frame = framed.poll_frame() or await self._with_read_timeout(framed.read_frame())
        if frame is None or frame[0] != kind:
            raise invalid("frame", f"expected a {kind.name.lower()} frame")
        return frame[1]

    async def _read_part(self, framed: FramedStream) -> bytes | None:
        return await self._with_read_timeout(framed.read_raw())

    async def _with_read_timeout(self, read: Coroutine[Any, Any, T]) -> T:
        """Await input from the caller within the read timeout."""
        try:
            async with asyncio.timeout(self._limits.read_seconds):
                return await read
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"the call stalled: no data received within {self._limits.read_seconds:g} s",
            ) from error


class _CallerInput(AsyncIterator[T]):
    """Iterates over the input that a caller sends after its request."""

    def __init__(self, read_next: Callable[[], Awaitable[T | None]]) -> None:
        self._read_next = read_next

    async def __anext__(self) -> T:
        item = await self._read_next()
        if item is None:
            raise StopAsyncIteration
        return item


async def _read_item(framed: FramedStream, method: Method) -> Value | None:
    # A bidirectional call has no read timeout.
    framed.release_frames()
    frame = await framed.read_frame()
    if frame is None:
        return None
    if frame[0] != FrameKind.MESSAGE:
        raise invalid("frame", "only message frames may follow the request")
    return convert.decode(method.request, frame[1])


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while serving a QUIC call", exc_info=error)
