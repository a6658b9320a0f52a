"""One client's HTTP/2 session: the h2 state machine and the queued output.

h2 enforces the protocol. This module does what h2 leaves to its user: event dispatch and flow
control (RFC 9113, section 5.2).
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any, Protocol

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes
from hyperframe.frame import Frame, GoAwayFrame

from blixard.transport.grpc.http2.faults import ConnectionFault
from blixard.transport.grpc.http2.frame_buffer import PAYLOAD_BYTES_MAX
from blixard.transport.grpc.http2.stream import WINDOW_BYTES, Headers, Stream
from blixard.transport.limits import MIB
from blixard.transport.memory_budget import MemoryBudget

STREAMS_MAX = 1024
"""Maximum number of concurrent calls on one connection."""

HEADERS_BYTES_MAX = 32 * 1024
"""Maximum header list size, as RFC 9113 counts it."""

_CONNECTION_WINDOW_BYTES = 16 * MIB
"""The flow control window across all streams.

The window can be large, because buffered data is limited separately by the client's `MemoryBudget`.
"""

PART_BYTES = 16_384
"""The largest frame that is sent. Every client accepts this size."""

_KEEPALIVE_PING, _GOAWAY_PING = b"blixard?", b"blixard!"

# At debug level hpack logs every header, including tokens.
logging.getLogger("hpack").setLevel(logging.INFO)

# Give frames a cheap repr. h2 calls repr on every received frame for a trace log, even though that
# log is disabled. The original repr converts the complete payload to hexadecimal in order to show
# 20 digits.
type.__setattr__(Frame, "__repr__", object.__repr__)


class StreamListener(Protocol):
    """Receives a session's stream events. The callbacks may send on the session."""

    def on_stream_opened(self, stream: Stream, headers: Headers) -> None:
        """Handle a stream that the client has opened."""

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Handle data on a stream. `stream.ended` is true if this is the last data."""

    def on_reset(self, stream: Stream) -> None:
        """Handle a stream that the client has reset, or whose response it has stopped reading."""

    def on_drained(self, stream: Stream) -> None:
        """Handle a stream whose buffered output has been sent."""


class _Connection(H2Connection):
    MAX_CLOSED_STREAMS = 4 * STREAMS_MAX
    """How many closed streams h2 remembers. The default is 65,536, at 200 bytes each."""

    _exact_count_threshold = 0

    @property
    def open_inbound_streams(self) -> int:
        """An upper bound on the number of open streams.

        h2 reads this property for each new stream, and h2's implementation scans all streams each
        time. This override scans only when the number of streams has doubled since the last scan,
        or has reached `STREAMS_MAX`.
        """
        count = len(self.streams)
        if count >= self._exact_count_threshold:
            count = super().open_inbound_streams
            self._exact_count_threshold = min(2 * count + 32, STREAMS_MAX)
        return count


class Session:
    """An HTTP/2 session. Pass input to `receive`, and write what `output` returns.

    :param memory: this client's memory budget.
    """

    def __init__(self, listener: StreamListener, memory: MemoryBudget) -> None:
        self._listener = listener
        self._memory = memory
        self._streams: dict[int, Stream] = {}
        # Streams with output to send, and streams blocked by flow control.
        self._ready: dict[Stream, None] = {}
        self._blocked: dict[Stream, None] = {}
        self._reset_stream_ids: set[int] = set()
        self._received = 0
        self._draining = self._closed = False
        self._goaway_frame = b""
        self.goaway_acked = False
        """Whether the client has seen the server's GOAWAY, and so starts no more calls."""
        # h2's header validation is disabled. The handlers check the headers that they use, and no
        # header is passed on to another server.
        self._http = _Connection(
            H2Configuration(
                client_side=False,
                validate_inbound_headers=False,
                normalize_inbound_headers=False,
                validate_outbound_headers=False,
                normalize_outbound_headers=False,
            )
        )
        self._http.initiate_connection()
        self._http.update_settings(
            {
                SettingCodes.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
                SettingCodes.MAX_FRAME_SIZE: PAYLOAD_BYTES_MAX,
                SettingCodes.MAX_HEADER_LIST_SIZE: HEADERS_BYTES_MAX,
            }
        )
        # Apply the larger frame size now, without waiting for the client to acknowledge it. The
        # acknowledgement can arrive in the same batch as the first large frames. h2 would reject
        # those frames, because it applies new settings only after the batch.
        self._http.max_inbound_frame_size = PAYLOAD_BYTES_MAX
        self._http.increment_flow_control_window(_CONNECTION_WINDOW_BYTES - WINDOW_BYTES)
        self._event_handlers: dict[type[events.Event], Callable[[Any], None]] = {
            events.RequestReceived: self._on_request,
            events.DataReceived: self._on_data,
            events.TrailersReceived: self._on_trailers,
            events.WindowUpdated: self._on_window_update,
            events.RemoteSettingsChanged: self._on_settings,
            events.PingAckReceived: self._on_ping_ack,
        }

    # Input.

    def receive(self, data: bytes) -> None:
        """Process complete frames.

        :raises ConnectionFault: on a protocol error. No more input may be passed afterwards.
        """
        try:
            received = self._http.receive_data(data)
        except ProtocolError as error:
            raise ConnectionFault(error.error_code, str(error)) from error
        # h2 has already processed the complete batch. A stream that the client reset anywhere in
        # the batch is therefore closed and must not be answered.
        self._reset_stream_ids = {
            event.stream_id for event in received if isinstance(event, events.StreamReset)
        }
        for stream_id in self._reset_stream_ids:
            self._on_reset(stream_id)
        for event in received:
            if (handler := self._event_handlers.get(type(event))) is not None:
                handler(event)

    def _on_request(self, event: events.RequestReceived) -> None:
        stream_id = event.stream_id
        if stream_id in self._reset_stream_ids:
            return
        if self._draining or len(self._streams) >= STREAMS_MAX:
            self._http.reset_stream(stream_id, ErrorCodes.REFUSED_STREAM)
            return
        stream = self._streams[stream_id] = Stream(stream_id)
        stream.ended = event.stream_ended is not None
        self._listener.on_stream_opened(stream, event.headers)

    def _on_data(self, event: events.DataReceived) -> None:
        size = event.flow_controlled_length
        self._received += size
        if self._received > _CONNECTION_WINDOW_BYTES // 2:
            self._http.increment_flow_control_window(self._received)
            self._received = 0
        if (stream := self._streams.get(event.stream_id)) is not None:
            stream.ended = event.stream_ended is not None
            stream.uncredited_bytes += size - len(event.data)
            self._listener.on_data(stream, event.data)

    def _on_trailers(self, event: events.TrailersReceived) -> None:
        if (stream := self._streams.get(event.stream_id)) is not None:
            stream.ended = True
            self._listener.on_data(stream, b"")

    def _on_reset(self, stream_id: int) -> None:
        if (stream := self._streams.get(stream_id)) is not None:
            self._remove_stream(stream)
            self._listener.on_reset(stream)

    def _on_window_update(self, event: events.WindowUpdated) -> None:
        if not event.stream_id:
            self._unblock_streams()
        elif (stream := self._streams.get(event.stream_id)) in self._blocked:
            del self._blocked[stream]
            self._ready[stream] = None

    def _on_settings(self, event: events.RemoteSettingsChanged) -> None:
        if SettingCodes.INITIAL_WINDOW_SIZE in event.changed_settings:
            self._unblock_streams()

    def _on_ping_ack(self, event: events.PingAckReceived) -> None:
        if event.ping_data == _GOAWAY_PING:  # Keepalive pings are acknowledged too.
            self.goaway_acked = True

    def _unblock_streams(self) -> None:
        self._ready |= self._blocked
        self._blocked.clear()

    # Output.

    @property
    def has_output(self) -> bool:
        """Whether `output` has more to return."""
        return bool(self._ready)

    @property
    def is_idle(self) -> bool:
        """Whether no stream is open."""
        return not self._streams

    def output(self, max_bytes: int) -> bytes:
        """Return the bytes to write now: control frames, and up to about `max_bytes` of data.

        The streams are served round robin.
        """
        while self._ready and max_bytes > 0:
            stream = next(iter(self._ready))
            del self._ready[stream]
            max_bytes -= self._send_next_part(stream)
        goaway, self._goaway_frame = self._goaway_frame, b""
        return goaway + self._http.data_to_send()

    def send_headers(self, stream: Stream, headers: Headers) -> None:
        """Queue the response headers."""
        if not stream.closed:
            stream.headers = headers
            self._ready[stream] = None

    def send(self, stream: Stream, data: bytes) -> None:
        """Queue data, to be sent as flow control permits.

        :raises BlixardError: RESOURCE_EXHAUSTED if too much output is queued for this client.
        """
        if not stream.closed:
            self._memory.charge(len(data))
            stream.send_buffer += data
            if stream not in self._blocked:
                self._ready[stream] = None

    def send_trailers(
        self, stream: Stream, headers: Headers, *, discard_queued: bool = False
    ) -> None:
        """Close a stream with its trailers, after all queued data has been sent.

        :param discard_queued: discard the queued data instead.
        """
        if stream.closed:
            return
        stream.trailers = headers
        if discard_queued:
            self._discard_output(stream)
        if stream not in self._blocked:
            self._ready[stream] = None

    def reset(self, stream: Stream, reason: ErrorCodes) -> None:
        """Reset a stream."""
        if not stream.closed:
            self._remove_stream(stream)
            self._http.reset_stream(stream.id, reason)

    def grow_window(self, stream: Stream, size: int) -> None:
        """Enlarge a stream's receive window by `size` bytes."""
        if not stream.ended:
            stream.window += size
            self._http.increment_flow_control_window(size, stream.id)

    def credit(self, stream: Stream, size: int) -> None:
        """Credit `size` consumed bytes to a stream's window. Window updates are batched."""
        stream.uncredited_bytes += size
        if not stream.ended and not stream.closed and stream.uncredited_bytes > stream.window // 4:
            self._http.increment_flow_control_window(stream.uncredited_bytes, stream.id)
            stream.uncredited_bytes = 0

    def ping(self) -> None:
        """Send a keepalive ping."""
        if not self._closed:
            self._http.ping(_KEEPALIVE_PING)

    def reset_stalled_streams(self) -> None:
        """Reset the blocked streams that have sent nothing since this method last ran."""
        for stream in tuple(self._blocked):
            if stream.sent_bytes == stream.sent_at_last_check:
                self.reset(stream, ErrorCodes.CANCEL)
                self._listener.on_reset(stream)
            stream.sent_at_last_check = stream.sent_bytes

    def drain(self) -> None:
        """Stop accepting new streams. Open streams continue.

        `goaway_acked` is set once no more streams can arrive. h2 closes the connection when it
        sends GOAWAY (python-hyper/h2 issue 1181), so this GOAWAY frame bypasses h2.
        """
        if self._closed:
            return
        self._draining = True
        goaway = GoAwayFrame(last_stream_id=self._http.highest_inbound_stream_id)
        self._goaway_frame += self._http.data_to_send() + goaway.serialize()
        self._http.ping(_GOAWAY_PING)

    def close(self, reason: ErrorCodes = ErrorCodes.NO_ERROR) -> None:
        """Discard all queued output and end the connection with `reason`."""
        self._closed = True
        for stream in tuple(self._streams.values()):
            self._remove_stream(stream)
        self._http.clear_outbound_data_buffer()
        self._http.close_connection(reason)

    def _send_next_part(self, stream: Stream) -> int:
        """Send a stream's next part, as flow control permits. Return the number of data bytes."""
        http, stream_id, buffered = self._http, stream.id, stream.send_buffer
        if stream.headers is not None:
            http.send_headers(stream_id, stream.headers)
            stream.headers = None
        size = 0
        if buffered:
            size = min(len(buffered), http.local_flow_control_window(stream_id), PART_BYTES)
            if size <= 0:
                self._blocked[stream] = None
                return 0
            http.send_data(stream_id, bytes(buffered[:size]))
            del buffered[:size]
            stream.sent_bytes += size
            self._memory.release(size)
            if buffered:
                self._ready[stream] = None
                return size
            self._listener.on_drained(stream)
        if stream.trailers is not None:
            http.send_headers(stream_id, stream.trailers, end_stream=True)
            if not stream.ended:
                # RFC 9113, section 8.1: the response is complete, so the rest of the request is not
                # needed.
                http.reset_stream(stream_id, ErrorCodes.NO_ERROR)
            self._remove_stream(stream)
        return size

    def _remove_stream(self, stream: Stream) -> None:
        stream.closed = True
        self._discard_output(stream)
        self._ready.pop(stream, None)
        del self._streams[stream.id]

    def _discard_output(self, stream: Stream) -> None:
        self._memory.release(len(stream.send_buffer))
        stream.send_buffer.clear()
        self._blocked.pop(stream, None)
