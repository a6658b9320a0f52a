"""Serves the method table over QUIC: decodes a stream into a call and encodes the replies."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import aclosing
from functools import partial
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import structlog

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.schema import convert
from blixard.schema.methods import BY_KEY, Kind, Method
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.allowance import Allowance
from blixard.transport.calls import (
    UNKNOWN,
    Observer,
    Origin,
    deadline_after,
    find_method,
    observed,
    run_stream,
    run_unary,
    unobserved,
)
from blixard.transport.limits import Limits
from blixard.transport.quic import framing
from blixard.transport.quic.crew import Crew, Job
from blixard.transport.quic.families import ALPNS
from blixard.transport.quic.flow import Flow
from blixard.transport.quic.framing import Frame, Frames, Head
from blixard.transport.quic.ports import Connection, Reader, Stream

WIRE = "quic"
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
        observer: Observer = unobserved,
        limits: Limits | None = None,
    ) -> None:
        self._dispatcher = dispatcher
        self._admit = admit
        self._observer = observer
        self._limits = limits or Limits()
        self._crew = Crew(_failed)
        self._allowances: WeakValueDictionary[int, Allowance] = WeakValueDictionary()

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """As ports.Accept."""
        identify, alpn = self._admit(connection), connection.alpn
        allowance = self._allowance(connection)

        def opened(stream: Stream) -> Reader:
            # The call starts when the stream opens, and is cancelled if the stream breaks.
            call: Job
            frames = Frames(self._limits.max_request_bytes, versioned=True)
            flow = Flow(frames, lambda _: call.cancel(), allowance)
            flow.stream = stream
            call = self._crew.begin(self._serve(flow, identify, alpn))
            return flow

        return opened

    def _allowance(self, connection: Connection) -> Allowance:
        """Return the memory budget shared by all connections with the same certificate."""
        number = connection.certificate.serial_number
        allowance = self._allowances.get(number)
        if allowance is None:
            allowance = self._allowances[number] = Allowance(self._limits.max_held_bytes)
        return allowance

    async def drained(self) -> None:
        """Wait until no call is in progress."""
        await self._crew.idle()

    async def _serve(self, flow: Flow, identify: Identify, alpn: str) -> None:
        """Serve one call, from its head to the end of its response."""
        try:
            head = await self._head(flow)
            row = BY_KEY.get(head.method)
            with observed(self._observer, WIRE, UNKNOWN if row is None else row.key):
                origin = identify(head)
                method = find_method(head.method)
                if ALPNS[method.service] != alpn:
                    raise invalid(
                        "method", f"{method.key} requires the ALPN protocol {ALPNS[method.service]}"
                    )
                request = convert.decode(method.request, await self._owed(flow, Frame.MESSAGE))
                await self._answer(flow, self._call(flow, method, head, origin, request))
        except BlixardError as error:
            flow.end(framing.failure(error))
        except ConnectionError:
            _log.info("disconnected a caller that stopped reading", wire=WIRE)
        except Exception:
            _log.exception("unexpected error while serving a QUIC call")
            message = "the call failed with an internal error: see the daemon's log"
            flow.end(framing.failure(BlixardError(Code.INTERNAL, message)))
        finally:
            flow.ignore()

    async def _answer(self, flow: Flow, call: Call) -> None:
        if call.method.kind in {Kind.UNARY, Kind.UPLOAD}:
            reply = convert.encode(await run_unary(self._dispatcher, call))
            await flow.deliver(framing.message(reply), within=self._limits.write_seconds)
            return
        async with aclosing(run_stream(self._dispatcher, call)) as items:
            async for item in items:
                data = framing.message(convert.encode(item))
                await flow.send(data, within=self._limits.write_seconds)
        await flow.deliver(within=self._limits.write_seconds)

    def _call(self, flow: Flow, method: Method, head: Head, origin: Origin, request: Value) -> Call:
        converses = method.kind is Kind.BIDIRECTIONAL
        return Call(
            method=method,
            request=request,
            principal=origin.principal,
            asked=origin.asked,
            address=origin.address,
            wire=WIRE,
            request_id=head.request_id,
            caller=head.caller,
            deadline=deadline_after(head.seconds),
            body=_Sent(partial(self._part, flow)) if method.kind is Kind.UPLOAD else None,
            inputs=_Sent(partial(_item, flow, method)) if converses else None,
        )

    async def _head(self, flow: Flow) -> Head:
        try:
            return framing.head_of(await self._owed(flow, Frame.HEAD))
        except BlixardError as error:
            self._observer(WIRE, UNKNOWN, error.code.value, 0.0)
            raise

    async def _owed(self, flow: Flow, kind: Frame) -> bytes:
        """Return the content of the next frame, which must be of the given kind."""
        frame = flow.take() or await self._in_time(flow.next())
        if frame is None or frame[0] != kind:
            raise invalid("frame", f"expected a {kind.name.lower()} frame")
        return frame[1]

    async def _part(self, flow: Flow) -> bytes | None:
        return await self._in_time(flow.part())

    async def _in_time(self, coming: Coroutine[Any, Any, T]) -> T:
        """Await input from the caller within the read timeout."""
        try:
            async with asyncio.timeout(self._limits.read_seconds):
                return await coming
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"the call stalled: no data received within {self._limits.read_seconds:g} s",
            ) from error


class _Sent(AsyncIterator[T]):
    """Iterates over the input that a caller sends after its request."""

    def __init__(self, coming: Callable[[], Awaitable[T | None]]) -> None:
        self._coming = coming

    async def __anext__(self) -> T:
        item = await self._coming()
        if item is None:
            raise StopAsyncIteration
        return item


async def _item(flow: Flow, method: Method) -> Value | None:
    # A bidirectional call has no read timeout.
    flow.done()
    frame = await flow.next()
    if frame is None:
        return None
    if frame[0] != Frame.MESSAGE:
        raise invalid("frame", "only message frames may follow the request")
    return convert.decode(method.request, frame[1])


def _failed(error: BaseException) -> None:
    _log.error("unexpected error while serving a QUIC call", exc_info=error)
