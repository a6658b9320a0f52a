"""One client connection of the gRPC server: socket I/O and a task per call.

Calls that arrive together start together, and their responses are sent in one write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import grpc
import structlog
from h2.errors import ErrorCodes

from blixard.aiokit.tasks import spawn
from blixard.transport.allowance import Allowance
from blixard.transport.grpc.http2.faults import ConnectionFault
from blixard.transport.grpc.http2.intake import Intake
from blixard.transport.grpc.http2.session import STREAMS_MAX, Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.serving import Metadata, ServerCall
from blixard.transport.grpc.status import NOT_GRPC
from blixard.transport.grpc.turns import Turns
from blixard.transport.limits import MIB, Limits

_log = structlog.get_logger(__name__)


class Details(NamedTuple):
    """grpc.HandlerCallDetails."""

    method: str
    invocation_metadata: Metadata


class Connection(asyncio.Protocol):
    """Implements `blixard.transport.grpc.http2.session.Calls`.

    :param find: returns the handler of a call, or None.
    :param memory: this client's memory budget.
    :param among: the server's open connections. The connection adds and removes itself.
    :param host: the client's address; empty on a Unix socket.
    """

    def __init__(
        self,
        find: Callable[[Details], Any],
        limits: Limits,
        memory: Allowance,
        turns: Turns,
        among: dict[Connection, None],
        host: str,
    ) -> None:
        self._host = host
        self._find = find
        self._limits = limits
        self._memory = memory
        self._turns = turns
        self._among = among
        self._intake = Intake()
        self._session = Session(self, memory)
        self._loop = asyncio.get_running_loop()
        self._calls: dict[Stream, ServerCall] = {}
        self._tasks: dict[Stream, asyncio.Task[None]] = {}
        self._transport: Any = None
        self._turning = self._flushing = self._full = self._cut_off = False
        self._heard = self._asked = False
        self._unsent: int | None = None
        self._timers: list[asyncio.TimerHandle] = []
        self._lost = False
        self.left = asyncio.Event()
        """Set when either side has closed the connection."""
        self.ended = asyncio.Event()
        """Set when the connection is gone and its last handler has finished."""

    @property
    def idle(self) -> bool:
        """Whether the connection is open and has no calls."""
        return not self._calls and not self._transport.is_closing()

    # asyncio.Protocol.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio."""
        self._transport = transport
        self._among[self] = None
        self._transport.set_write_buffer_limits(high=MIB)
        self._every(self._limits.keepalive_seconds, self._look_heard)
        self._every(self._limits.write_seconds, self._look_taken)
        self.flush()

    def data_received(self, data: bytes) -> None:
        """See asyncio."""
        if self._cut_off:
            return
        self._heard = True
        self._intake.add(data)
        if not self._turning:
            self._turn()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio."""
        for timer in self._timers:
            timer.cancel()
        self._session.close()
        for task in self._tasks.values():
            task.cancel()
        self._lost = True
        self.left.set()
        self._end_if_over()

    def pause_writing(self) -> None:
        """See asyncio. Stop reading requests from a client that does not read responses."""
        self._full = True
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """See asyncio."""
        self._full = False
        self._unsent = None
        self._go_on()
        self.flush()

    def _turn(self) -> None:
        """Process buffered frames, up to a limit that is fair to other connections."""
        self._turning = False
        if self._full or self._cut_off or self._transport.is_closing():
            return
        try:
            frames = self._turns.frames(self, self._loop.time())
            self._session.receive(self._intake.take(frames))
        except ConnectionFault as fault:
            self._cut(fault)
            return
        if self._intake.more:
            self._transport.pause_reading()
            self._go_on()
        else:
            self._transport.resume_reading()
        self.flush()

    def _go_on(self) -> None:
        if not self._turning:
            self._turning = True
            self._loop.call_soon(self._turn)

    def flush(self) -> None:
        """Schedule a write. All output produced until then is sent together."""
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flushing = False
        if self._full or self._transport.is_closing():
            return
        if data := self._session.output(MIB):
            self._transport.write(data)
        if self._session.ready:
            self.flush()
        self._end_if_left()

    # Shutdown.

    def leave(self) -> None:
        """Accept no new calls, and close when the calls in progress have finished."""
        if not self._transport.is_closing():
            self._session.leave()
            self.flush()

    def close(self) -> None:
        """Send GOAWAY and close the connection, even with calls in progress."""
        if not self._transport.is_closing():
            self._session.close()
            self._transport.write(self._session.output(0))
            self._transport.close()
            self._abort_later()
            self.left.set()

    def abort(self) -> None:
        """Close the connection immediately."""
        self._transport.abort()

    def _cut(self, fault: ConnectionFault) -> None:
        """Send the client the reason for the disconnect, and discard its further input.

        With unread input, the kernel would reset the connection and the reason would be lost.
        """
        _log.info("disconnected a gRPC client", reason=str(fault))
        self._cut_off = True
        self._session.close(fault.reason)
        self._transport.write(self._session.output(0))
        self._abort_later()

    def _abort_later(self) -> None:
        """Abort after a delay, in case the client neither reads nor closes its side."""
        self._timers.append(
            self._loop.call_later(self._limits.linger_seconds, self._transport.abort)
        )

    def _end_if_left(self) -> None:
        """Close the connection once either side has sent GOAWAY and all calls have finished."""
        if (
            (self._session.parted or self._intake.leaving)
            and self._session.idle
            and not self._calls
        ):
            self.close()

    def _end_if_over(self) -> None:
        if self._lost and not self._calls:
            del self._among[self]
            self.ended.set()

    # Periodic checks that the client is alive and reads its responses.

    def _every(self, seconds: float, check: Callable[[], None]) -> None:
        def again(at: int) -> None:
            if not self._transport.is_closing():
                self._timers[at] = self._loop.call_later(seconds, again, at)
                check()

        self._timers.append(self._loop.call_later(seconds, again, len(self._timers)))

    def _look_heard(self) -> None:
        self._intake.look()
        if not self._heard and not self._full:
            if self._asked or not self._intake.begun:
                self._transport.abort()
                return
            self._session.ping()
            self.flush()
        self._asked = not self._heard
        self._heard = False

    def _look_taken(self) -> None:
        if not self._full:
            self._session.look()
            self.flush()
            return
        unsent = self._transport.get_write_buffer_size()
        if self._unsent is not None and unsent >= self._unsent:
            _log.info("disconnected a gRPC client", reason="the client is not reading responses")
            self._transport.abort()
        self._unsent = unsent

    # http2.session.Calls.

    def begin(self, stream: Stream, headers: Headers) -> None:
        """See Calls."""
        metadata = tuple([(_text(name), _text(value)) for name, value in headers])
        header_values = dict(metadata)
        if not header_values.get("content-type", "").startswith("application/grpc"):
            self._session.end(stream, NOT_GRPC)
            return
        # A cancelled call still counts until its handler has finished.
        if len(self._calls) >= STREAMS_MAX:
            self._session.reset(stream, ErrorCodes.REFUSED_STREAM)
            return
        handler = self._find(Details(header_values.get(":path", ""), metadata)) or _MISSING
        limit = self._limits.max_request_bytes
        call = ServerCall(
            self._session, self.flush, stream, handler, metadata, limit, self._memory, self._host
        )
        self._calls[stream] = call
        task = self._tasks[stream] = spawn(call.run(), name="grpc-call", on_failure=_failed)
        task.add_done_callback(partial(self._ended, stream))

    def _ended(self, stream: Stream, _: asyncio.Task[None]) -> None:
        del self._tasks[stream]
        self._calls.pop(stream).release()
        self.flush()
        self._end_if_over()

    def take(self, stream: Stream, data: bytes) -> None:
        """See Calls."""
        if (call := self._calls.get(stream)) is not None:
            call.take(data)

    def broken(self, stream: Stream) -> None:
        """See Calls."""
        if (task := self._tasks.get(stream)) is not None:
            task.cancel()

    def sent(self, stream: Stream) -> None:
        """See Calls."""
        if (call := self._calls.get(stream)) is not None:
            call.sent()


async def _missing(_: Any, context: Any) -> None:
    path = dict(context.invocation_metadata()).get(":path", "")
    await context.abort(grpc.StatusCode.UNIMPLEMENTED, f"there is no method {path[:200]}")


_MISSING = grpc.stream_stream_rpc_method_handler(_missing)


def _text(data: bytes) -> str:
    try:
        return str(data, "utf-8")
    except UnicodeDecodeError:
        return str(data, "latin-1")


def _failed(error: BaseException) -> None:
    _log.error("unexpected error in a gRPC call", exc_info=error)
