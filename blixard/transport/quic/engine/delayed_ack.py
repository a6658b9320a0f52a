"""Delays and piggybacks ACKs, so that a call needs fewer datagrams and less work.

aioquic acknowledges a packet after one millisecond in a separate datagram, even if a response is
about to be sent.
"""

from __future__ import annotations

from typing import Any

from aioquic.quic.connection import QuicNetworkPath
from aioquic.quic.packet_builder import QuicPacketBuilder
from aioquic.quic.recovery import QuicPacketSpace
from aioquic.quic.stream import QuicStream
from aioquic.tls import Epoch

from blixard.transport.quic.engine.short_streams import ShortStreamConnection

ACK_DELAY_SECONDS = 0.02
"""The ACK delay for a single packet.

Peers expect an ACK within 25 ms (RFC 9000, section 18.2). If a second packet arrives, the ACK is
sent without this delay, as section 13.2.2 recommends.
"""

_FRAME_SPACE_MIN = 32


class DelayedAckConnection(ShortStreamConnection):
    """A QuicConnection that sends ACKs together with stream data where possible."""

    _has_stream_data = False

    def receive_datagram(self, data: bytes, addr: Any, now: float) -> None:
        """Process a datagram. The ACK is delayed unless another packet already awaits an ACK."""
        space = self._spaces.get(Epoch.ONE_RTT)
        previous_ack_at = None if space is None else space.ack_at
        super().receive_datagram(data, addr, now)
        if space is not None and space.ack_at is not None:
            if previous_ack_at is None:
                space.ack_at = now + ACK_DELAY_SECONDS
            else:
                space.ack_at = min(previous_ack_at, now + self._ack_delay)

    def send_stream_data(self, stream_id: int, data: bytes, end_stream: bool = False) -> None:
        """Queue stream data. The packet that carries the data also carries any pending ACK."""
        super().send_stream_data(stream_id, data, end_stream)
        self._has_stream_data = True

    def _write_application(
        self, builder: QuicPacketBuilder, network_path: QuicNetworkPath, now: float
    ) -> None:
        space = self._spaces[Epoch.ONE_RTT]
        if self._has_stream_data and space.ack_at is not None:
            space.ack_at = min(space.ack_at, now)
        self._has_stream_data = False
        super()._write_application(builder, network_path, now)

    def _write_stream_frame(
        self,
        builder: QuicPacketBuilder,
        space: QuicPacketSpace,
        stream: QuicStream,
        max_offset: int,
    ) -> int:
        # Return early if the packet is full, because aioquic still calls this method for every
        # stream. Do not check the congestion window here: a loss probe must be able to carry data
        # even if that window is full.
        if builder.remaining_buffer_space < _FRAME_SPACE_MIN:
            return 0
        return super()._write_stream_frame(builder, space, stream, max_offset)
