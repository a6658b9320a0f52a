"""Adds fast paths to aioquic's connection for bulk transfers: packets filled by one stream.

In Python, most of the CPU time per packet goes into deciding how to handle the packet. After the
handshake, nearly all packets arrive on the same path with the same connection ID, and nearly all
outgoing packets carry the next bytes of one stream. All other packets take aioquic's normal path.
"""

from __future__ import annotations

from typing import Any

from aioquic._crypto import CryptoError
from aioquic.quic.connection import (
    QuicConnection,
    QuicConnectionError,
    QuicNetworkPath,
    QuicReceiveContext,
)
from aioquic.quic.crypto import CryptoPair
from aioquic.quic.packet import QuicPacketType
from aioquic.quic.packet_builder import QuicPacketBuilder, QuicSentPacket
from aioquic.quic.recovery import MAX_ACK_RANGES, QuicPacketSpace
from aioquic.quic.stream import QuicStream
from aioquic.tls import Epoch

_LONG_HEADER, _RESERVED, _SPIN = 0x80, 0x18, 0x20
_SHORT_HEADER_BYTES = 3
"""Bytes of a short header besides the connection ID: flags and a two-byte packet number."""

_STREAM_FRAME, _WITH_OFFSET_AND_LENGTH, _FIN = 0x08, 0x06, 0x01
_FRAME_HEADER_BYTES = 1 + 8 + 8 + 2
_TAG_BYTES = 16
_RESERVED_DATAGRAMS = 3
"""Datagrams of the congestion window reserved for ACKs, flow control and similar frames."""


class BulkConnection(QuicConnection):
    """A QuicConnection with fast paths for short-header packets and full stream packets."""

    _one_rtt: tuple[QuicPacketSpace, CryptoPair] | None = None
    _idle_timer_reset_at = 0.0

    def receive_datagram(self, data: bytes, addr: Any, now: float) -> None:
        """Process a datagram. A short-header packet from the usual address takes the fast path."""
        if self._handshake_confirmed and self._close_event is None:
            path = self._network_paths[0]
            if (
                path.is_validated
                and path.addr == addr
                and data
                and not data[0] & _LONG_HEADER
                and data.startswith(self.host_cid, 1)
            ):
                self._receive_short_header(data, path, now)
                return
        super().receive_datagram(data, addr, now)

    def _receive_short_header(self, data: bytes, path: QuicNetworkPath, now: float) -> None:
        space, keys = self._one_rtt_keys()
        try:
            header, payload, packet_number = keys.decrypt_packet(
                data, 1 + len(self.host_cid), space.expected_packet_number
            )
        except CryptoError:
            return
        if packet_number in space.received_packets:
            return
        if header[0] & _RESERVED:
            self.close(error_code=0xA, frame_type=0, reason_phrase="Reserved bits must be zero")
            return
        if packet_number >= space.expected_packet_number:
            space.expected_packet_number = packet_number + 1
        if packet_number > self._spin_highest_pn:
            self._spin_bit = bool(header[0] & _SPIN) is not self._is_client
            self._spin_highest_pn = packet_number
        context = QuicReceiveContext(Epoch.ONE_RTT, self.host_cid, path, None, now, None)
        try:
            is_ack_eliciting, _ = self._payload_received(context, payload)
        except QuicConnectionError as error:
            self.close(error.error_code, error.frame_type, error.reason_phrase)
            return
        if self._close_event is not None:
            return
        if now != self._idle_timer_reset_at:
            self._idle_timer_reset_at = now
            self._close_at = now + self._idle_timeout()
        self._ack_eliciting_sent_since_receipt = False
        if packet_number > space.largest_received_packet:
            space.largest_received_packet = packet_number
            space.largest_received_time = now
        space.ack_queue.add(packet_number)
        space.received_packets.add(packet_number)
        if len(space.ack_queue) > MAX_ACK_RANGES:
            space.ack_queue.shift()
        if is_ack_eliciting and space.ack_at is None:
            space.ack_at = now + self._ack_delay

    def _one_rtt_keys(self) -> tuple[QuicPacketSpace, CryptoPair]:
        if self._one_rtt is None:
            self._one_rtt = self._spaces[Epoch.ONE_RTT], self._cryptos[Epoch.ONE_RTT]
        return self._one_rtt

    def _write_application(
        self, builder: QuicPacketBuilder, network_path: QuicNetworkPath, now: float
    ) -> None:
        if self._handshake_confirmed and network_path.is_validated and not self._probe_pending:
            busy = [stream for stream in self._streams_queue if not stream.sender.buffer_is_empty]
            if len(busy) == 1 and not busy[0].is_blocked:
                self._write_full_packets(builder, busy[0], now)
        super()._write_application(builder, network_path, now)

    def _write_full_packets(
        self, builder: QuicPacketBuilder, stream: QuicStream, now: float
    ) -> None:
        """Fill as many datagrams with a stream's next bytes as may be sent now."""
        _, keys = self._one_rtt_keys()
        sender, pacer, size = stream.sender, self._loss._pacer, self._max_datagram_size
        assert stream.stream_id is not None
        assert builder.max_flight_bytes is not None
        encoded_stream_id = (stream.stream_id | 0xC0 << 56).to_bytes(8, "big")
        header_bytes = _SHORT_HEADER_BYTES + len(self._peer_cid.cid)
        capacity = size - header_bytes - _FRAME_HEADER_BYTES - _TAG_BYTES
        flight_bytes_left = builder.max_flight_bytes - _RESERVED_DATAGRAMS * size
        while flight_bytes_left >= size:
            # Stop if the remaining data does not fill a packet. aioquic's normal path sends that
            # data, and can add other frames to the packet.
            allowed = min(
                sender.highest_offset + self._remote_max_data - self._remote_max_data_used,
                stream.max_stream_data_remote,
            )
            start = sender.next_offset
            if min(allowed, sender._buffer_stop) - start < capacity:
                return
            if pacer.next_send_time(now) is not None:
                return
            previous_offset = sender.highest_offset
            frame = sender.get_frame(capacity, allowed)
            if frame is None:
                return
            self._remote_max_data_used += sender.highest_offset - previous_offset
            length = len(frame.data)
            packet_number = builder._packet_number
            flags = 0x41 | self._spin_bit << 5 | keys.key_phase << 2
            data = keys.encrypt_packet(
                bytes((flags,)) + self._peer_cid.cid + (packet_number & 0xFFFF).to_bytes(2, "big"),
                bytes((_STREAM_FRAME | _WITH_OFFSET_AND_LENGTH | frame.fin,))
                + encoded_stream_id
                + (frame.offset | 0xC0 << 56).to_bytes(8, "big")
                + (length | 0x4000).to_bytes(2, "big")
                + frame.data,
                packet_number,
            )
            builder._packet_number += 1
            builder._datagrams.append(data)
            builder._packets.append(
                QuicSentPacket(
                    epoch=Epoch.ONE_RTT,
                    in_flight=True,
                    is_ack_eliciting=True,
                    is_crypto_packet=False,
                    packet_number=packet_number,
                    packet_type=QuicPacketType.ONE_RTT,
                    sent_bytes=len(data),
                    delivery_handlers=[
                        (sender.on_data_delivery, (frame.offset, frame.offset + length, frame.fin))
                    ],
                )
            )
            builder._flight_bytes += len(data)
            builder._total_bytes += len(data)
            flight_bytes_left -= len(data)
            pacer.update_after_send(now)
