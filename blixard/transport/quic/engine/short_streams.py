"""Adds a fast path to aioquic's connection for small calls, whose streams fit into one frame.

Such a stream is called *short*. aioquic's normal path is slow for these streams: it scans every
open stream for each packet, and creates six objects for each frame.
"""

from __future__ import annotations

from typing import Any

from aioquic.quic.connection import QuicNetworkPath
from aioquic.quic.packet import QuicPacketType
from aioquic.quic.packet_builder import QuicPacketBuilder
from aioquic.quic.stream import QuicStream

from blixard.transport.quic.engine.bulk import BulkConnection

SHORT_STREAM_BYTES = 1000
"""The number of stream bytes that fit into any datagram."""

_FINAL_STREAM_FRAME = 0x0B
"""The type of a STREAM frame with a length, no offset and the FIN bit."""

_FRAME_HEADER_BYTES = 1 + 8 + 2


class ShortStreamConnection(BulkConnection):
    """A QuicConnection that sends each short, finished stream as a single frame."""

    _short_streams_only = False

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._short_streams: list[QuicStream] = []

    @property
    def short_stream_count(self) -> int:
        """The number of short streams that were finished since datagrams were last built."""
        return len(self._short_streams)

    def short_stream_datagrams(self, now: float) -> list[tuple[bytes, Any]]:
        """Return datagrams with only the short streams. Call `datagrams_to_send` for the rest."""
        self._short_streams_only = True
        try:
            return self.datagrams_to_send(now)
        finally:
            self._short_streams_only = False

    def send_stream_data(self, stream_id: int, data: bytes, end_stream: bool = False) -> None:
        """Queue stream data, and note the stream for the fast path if it is short and finished."""
        stream = self._streams.get(stream_id)
        if stream is None:
            super().send_stream_data(stream_id, data, end_stream)
            return
        stream.sender.write(data, end_stream=end_stream)
        if end_stream and 0 < stream.sender._buffer_stop <= SHORT_STREAM_BYTES:
            self._short_streams.append(stream)

    def _write_application(
        self, builder: QuicPacketBuilder, network_path: QuicNetworkPath, now: float
    ) -> None:
        short_streams, self._short_streams = self._short_streams, []
        if short_streams and self._handshake_confirmed and network_path.is_validated:
            self._write_short_streams(builder, short_streams, now)
        if not self._short_streams_only:
            super()._write_application(builder, network_path, now)

    def _write_short_streams(
        self, builder: QuicPacketBuilder, streams: list[QuicStream], now: float
    ) -> None:
        """Write the short streams that may be sent now. aioquic's normal path sends the rest."""
        space, keys = self._one_rtt_keys()
        pacer = self._loss._pacer
        packet_started = False
        for stream in streams:
            if not self._fits_one_frame(stream):
                continue
            needed = stream.sender._buffer_stop + _FRAME_HEADER_BYTES
            if not packet_started or builder.remaining_flight_space < needed:
                if packet_started:
                    pacer.update_after_send(now)
                if pacer.next_send_time(now) is not None:
                    return
                builder.start_packet(QuicPacketType.ONE_RTT, keys)
                packet_started = True
                if space.ack_at is not None and space.ack_at <= now:
                    self._write_ack_frame(builder, space, now)
                if builder.remaining_flight_space < needed:
                    return
            self._write_single_frame(builder, stream)
        if packet_started:
            pacer.update_after_send(now)

    def _fits_one_frame(self, stream: QuicStream) -> bool:
        """Return whether the stream is unsent, not reset, and fits the flow control limits."""
        sender = stream.sender
        allowed = min(
            stream.max_stream_data_remote, self._remote_max_data - self._remote_max_data_used
        )
        return (
            not sender.highest_offset
            and not sender.buffer_is_empty
            and not stream.is_blocked
            and sender._buffer_stop <= allowed
        )

    def _write_single_frame(self, builder: QuicPacketBuilder, stream: QuicStream) -> None:
        sender = stream.sender
        length = sender._buffer_stop
        assert stream.stream_id is not None
        buffer = builder.start_frame(
            _FINAL_STREAM_FRAME,
            capacity=length + _FRAME_HEADER_BYTES,
            handler=sender.on_data_delivery,
            handler_args=(0, length, True),
        )
        buffer.push_uint_var(stream.stream_id)
        buffer.push_uint16(length | 0x4000)
        buffer.push_bytes(bytes(sender._buffer))
        sender._pending.shift()
        sender._pending_eof = False
        sender.buffer_is_empty = True
        sender.highest_offset = length
        self._remote_max_data_used += length
