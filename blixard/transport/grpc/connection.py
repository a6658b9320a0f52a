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
from blixard.transport.grpc.frame_quota import FrameQuota
from blixard.transport.grpc.http2.faults import ConnectionFault
from blixard.transport.grpc.http2.frame_buffer import FrameBuffer
from blixard.transport.grpc.http2.session import STREAMS_MAX, Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.server_call import Metadata, ServerCall
from blixard.transport.grpc.status import NOT_GRPC_RESPONSE
from blixard.transport.limits import MIB, Limits
from blixard.transport.memory_budget import MemoryBudget

_log = structlog.get_logger(__name__)


class CallDetails(NamedTuple):
    """The method path and headers of a call, in the form of grpc.HandlerCallDetails."""

    method: str
    invocation_metadata: Metadata


class Connection(asyncio.Protocol):
    """A client connection. Implements `blixard.transport.grpc.http2.session.StreamListener`.

    :param find_handler: returns the handler of a call, or None.
    :param memory: this client's memory budget.
    :param connections: the server's open connections. The connection adds and removes itself.
    :param host: the client's address; empty on a Unix socket.
    """

    def __init__(
        self,
        find_handler: Callable[[CallDetails], Any],
        limits: Limits,
        memory: MemoryBudget,
        frame_quota: FrameQuota,
        connections: dict[Connection, None],
        host: str,
    ) -> None:
        self._host = host
        self._find_handler = find_handler
        self._limits = limits
        self._memory = memory
        self._frame_quota = frame_quota
        self._connections = connections
        self._frame_buffer = FrameBuffer()
        self._session = Session(self, memory)
        self._loop = asyncio.get_running_loop()
        self._calls: dict[Stream, ServerCall] = {}
        self._tasks: dict[Stream, asyncio.Task[None]] = {}
        self._transport: Any = None
        self._processing_scheduled = self._flush_scheduled = self._write_paused = (
            self._disconnecting
        ) = False
        self._received_data = self._ping_sent = False
        self._last_unsent_bytes: int | None = None
        self._timers: list[asyncio.TimerHandle] = []
        self._lost = False
        self.disconnected = asyncio.Event()
        """Set when either side has closed the connection."""
        self.finished = asyncio.Event()
        """Set when the connection is gone and its last handler has finished."""

    @property
    def is_idle(self) -> bool:
        """Whether the connection is open and has no calls."""
        return not self._calls and not self._transport.is_closing()

    # asyncio.Protocol.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection and start its periodic checks."""
        self._transport = transport
        self._connections[self] = None
        self._transport.set_write_buffer_limits(high=MIB)
        self._run_periodically(self._limits.keepalive_seconds, self._check_liveness)
        self._run_periodically(self._limits.write_seconds, self._check_write_stall)
        self.flush()

    def data_received(self, data: bytes) -> None:
        """Buffer the client's data and process the complete frames."""
        if self._disconnecting:
            return
        self._received_data = True
        self._frame_buffer.add(data)
        if not self._processing_scheduled:
            self._process_frames()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timers and the calls in progress."""
        for timer in self._timers:
            timer.cancel()
        self._session.close()
        for task in self._tasks.values():
            task.cancel()
        self._lost = True
        self.disconnected.set()
        self._finish_if_done()

    def pause_writing(self) -> None:
        """Stop reading requests from a client that does not read its responses."""
        self._write_paused = True
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume processing requests, because the client is reading responses again."""
        self._write_paused = False
        self._last_unsent_bytes = None
        self._schedule_processing()
        self.flush()

    def _process_frames(self) -> None:
        """Process a limited number of buffered frames, so that other connections get a turn."""
        self._processing_scheduled = False
        if self._write_paused or self._disconnecting or self._transport.is_closing():
            return
        try:
            frames = self._frame_quota.frames_for(self, self._loop.time())
            self._session.receive(self._frame_buffer.take_frames(frames))
        except ConnectionFault as fault:
            self._disconnect(fault)
            return
        if self._frame_buffer.has_more:
            self._transport.pause_reading()
            self._schedule_processing()
        else:
            self._transport.resume_reading()
        self.flush()

    def _schedule_processing(self) -> None:
        if not self._processing_scheduled:
            self._processing_scheduled = True
            self._loop.call_soon(self._process_frames)

    def flush(self) -> None:
        """Schedule a write. All output produced before the write runs is sent together."""
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_scheduled = False
        if self._write_paused or self._transport.is_closing():
            return
        if data := self._session.output(MIB):
            self._transport.write(data)
        if self._session.has_output:
            self.flush()
        self._close_if_drained()

    # Shutdown.

    def drain(self) -> None:
        """Accept no new calls, and close when the calls in progress have finished."""
        if not self._transport.is_closing():
            self._session.drain()
            self.flush()

    def close(self) -> None:
        """Send GOAWAY and close the connection, even with calls in progress."""
        if not self._transport.is_closing():
            self._session.close()
            self._transport.write(self._session.output(0))
            self._transport.close()
            self._abort_later()
            self.disconnected.set()

    def abort(self) -> None:
        """Close the connection immediately."""
        self._transport.abort()

    def _disconnect(self, fault: ConnectionFault) -> None:
        """Send the client the reason for the disconnect, and discard its further input.

        The socket is not closed at once. If it were closed with unread input, the kernel would
        reset the connection and the client would never receive the reason.
        """
        _log.info("disconnected a gRPC client", reason=str(fault))
        self._disconnecting = True
        self._session.close(fault.reason)
        self._transport.write(self._session.output(0))
        self._abort_later()

    def _abort_later(self) -> None:
        """Abort after a delay, in case the client neither reads nor closes its side."""
        self._timers.append(
            self._loop.call_later(self._limits.linger_seconds, self._transport.abort)
        )

    def _close_if_drained(self) -> None:
        """Close the connection once either side has sent GOAWAY and all calls have finished."""
        if (
            (self._session.goaway_acked or self._frame_buffer.goaway_received)
            and self._session.is_idle
            and not self._calls
        ):
            self.close()

    def _finish_if_done(self) -> None:
        if self._lost and not self._calls:
            del self._connections[self]
            self.finished.set()

    # Periodic checks that the client is alive and reads its responses.

    def _run_periodically(self, seconds: float, check: Callable[[], None]) -> None:
        def run_and_reschedule(at: int) -> None:
            if not self._transport.is_closing():
                self._timers[at] = self._loop.call_later(seconds, run_and_reschedule, at)
                check()

        self._timers.append(self._loop.call_later(seconds, run_and_reschedule, len(self._timers)))

    def _check_liveness(self) -> None:
        self._frame_buffer.reset_counters()
        if not self._received_data and not self._write_paused:
            if self._ping_sent or not self._frame_buffer.has_preface:
                self._transport.abort()
                return
            self._session.ping()
            self.flush()
        self._ping_sent = not self._received_data
        self._received_data = False

    def _check_write_stall(self) -> None:
        if not self._write_paused:
            self._session.reset_stalled_streams()
            self.flush()
            return
        unsent = self._transport.get_write_buffer_size()
        if self._last_unsent_bytes is not None and unsent >= self._last_unsent_bytes:
            _log.info("disconnected a gRPC client", reason="the client is not reading responses")
            self._transport.abort()
        self._last_unsent_bytes = unsent

    # `blixard.transport.grpc.http2.session.StreamListener`.

    def on_stream_opened(self, stream: Stream, headers: Headers) -> None:
        """Start a call in a new task, or reject the stream."""
        metadata = tuple([(_decode_header(name), _decode_header(value)) for name, value in headers])
        header_values = dict(metadata)
        if not header_values.get("content-type", "").startswith("application/grpc"):
            self._session.send_trailers(stream, NOT_GRPC_RESPONSE)
            return
        # A cancelled call counts toward this limit until its handler has finished.
        if len(self._calls) >= STREAMS_MAX:
            self._session.reset(stream, ErrorCodes.REFUSED_STREAM)
            return
        handler = (
            self._find_handler(CallDetails(header_values.get(":path", ""), metadata))
            or _UNKNOWN_METHOD_HANDLER
        )
        limit = self._limits.max_request_bytes
        call = ServerCall(
            self._session, self.flush, stream, handler, metadata, limit, self._memory, self._host
        )
        self._calls[stream] = call
        task = self._tasks[stream] = spawn(call.run(), name="grpc-call", on_failure=_log_failure)
        task.add_done_callback(partial(self._on_call_done, stream))

    def _on_call_done(self, stream: Stream, _: asyncio.Task[None]) -> None:
        del self._tasks[stream]
        self._calls.pop(stream).release()
        self.flush()
        self._finish_if_done()

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Pass received data to the stream's call."""
        if (call := self._calls.get(stream)) is not None:
            call.on_data(data)

    def on_reset(self, stream: Stream) -> None:
        """Cancel the call of a stream that was reset."""
        if (task := self._tasks.get(stream)) is not None:
            task.cancel()

    def on_drained(self, stream: Stream) -> None:
        """Notify the stream's call that its buffered output has been sent."""
        if (call := self._calls.get(stream)) is not None:
            call.on_drained()


async def _reject_unknown_method(_: Any, context: Any) -> None:
    path = dict(context.invocation_metadata()).get(":path", "")
    await context.abort(grpc.StatusCode.UNIMPLEMENTED, f"there is no method {path[:200]}")


_UNKNOWN_METHOD_HANDLER = grpc.stream_stream_rpc_method_handler(_reject_unknown_method)


def _decode_header(data: bytes) -> str:
    try:
        return str(data, "utf-8")
    except UnicodeDecodeError:
        return str(data, "latin-1")


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error in a gRPC call", exc_info=error)
