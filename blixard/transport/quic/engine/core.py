"""Extends aioquic's connection with the features for which aioquic has no public API.

This module and its base class (`blixard.transport.quic.engine.bulk`) override aioquic's internals.
aioquic is pinned to one minor version for that reason.
"""

from __future__ import annotations

import hmac
import logging
from typing import Any

from aioquic.quic.configuration import SMALLEST_MAX_DATAGRAM_SIZE, QuicConfiguration
from aioquic.quic.connection import (
    CONNECTION_LIMIT_FRAME_CAPACITY,
    MAX_STREAM_DATA_FRAME_CAPACITY,
    Limit,
    QuicConnectionState,
)
from aioquic.quic.events import ConnectionTerminated
from aioquic.quic.packet import QuicFrameType, QuicPacketType
from aioquic.quic.packet_builder import QuicDeliveryState, QuicPacketBuilder
from aioquic.quic.recovery import QuicPacketSpace
from aioquic.quic.stream import QuicStream
from aioquic.tls import Epoch
from cryptography import x509

from blixard.transport.quic.engine.bbr import Bbr
from blixard.transport.quic.engine.bulk import BulkConnection
from blixard.transport.quic.engine.path_mtu import PathMtu
from blixard.transport.quic.engine.stateless_reset import TOKEN_BYTES, ResetTokens

# Silence aioquic, which would log a warning for every invalid packet from any sender.
# `blixard.transport.quic.engine.refusals` logs the relevant cases.
logging.getLogger("quic").setLevel(logging.CRITICAL)

_MTU_RESET_THRESHOLD = 2
"""How many failures make the MTU fall back to the minimum.

The MTU falls back after this many consecutive retransmission timeouts (PTO, RFC 9002), or after
more than this many losses of large datagrams.
"""

_CREDIT_STEPS = 4
"""Flow control credit is sent once a quarter of a window has accumulated, not per packet."""


class CoreConnection(BulkConnection):
    """One QUIC connection, without I/O.

    Unlike aioquic, this class requests a client certificate, and grants flow control credit only
    for data that the application has consumed. The certificate is not verified here.

    :param streams: the maximum number of concurrent streams that the peer may open.
    :param datagram_bytes: the largest datagram size to probe.
    :param tokens: the source of stateless reset tokens, on a server.
    """

    packets_per_key = 2**22
    """The number of packets after which the key is updated.

    This number is half of the limit for AES-GCM (RFC 9001, section 6.6).
    """

    def __init__(
        self,
        configuration: QuicConfiguration,
        *,
        streams: int,
        datagram_bytes: int,
        tokens: ResetTokens | None = None,
        original_destination: bytes | None = None,
        retry_source: bytes | None = None,
    ) -> None:
        super().__init__(
            configuration=configuration,
            original_destination_connection_id=original_destination,
            retry_source_connection_id=retry_source,
        )
        self._key_update_at = self.packets_per_key
        self._stream_step = configuration.max_stream_data // _CREDIT_STEPS
        for limit, value in (
            (self._local_max_streams_bidi, streams),
            (self._local_max_streams_uni, 0),
        ):
            limit.value = limit.sent = value
        self._credits = (
            (self._local_max_data, configuration.max_data // _CREDIT_STEPS),
            (self._local_max_streams_bidi, max(1, streams // _CREDIT_STEPS)),
        )

        self._mtu = PathMtu(datagram_bytes)
        self._tokens = tokens
        if tokens is not None:
            first = self._host_cids[0]
            first.stateless_reset_token = tokens.token(first.cid)
        self._congestion_control = self._loss._cc
        if isinstance(self._congestion_control, Bbr):
            self._loss._pacer = self._congestion_control  # type: ignore[assignment]  # a valid pacer

    def datagrams_to_send(self, now: float) -> list[tuple[bytes, Any]]:
        """Return the datagrams to send, including an MTU probe if one is due."""
        if self._max_datagram_size > SMALLEST_MAX_DATAGRAM_SIZE:
            self._check_mtu()
        datagrams = super().datagrams_to_send(now)
        control = self._congestion_control
        if isinstance(control, Bbr):
            free_window = control.congestion_window - control.bytes_in_flight
            has_more_data = self._pacing_at is not None or free_window < self._max_datagram_size
            control.on_batch_built(app_limited=not has_more_data)
        usable = self._handshake_confirmed and self._close_event is None
        if usable and self._packet_number >= self._key_update_at:
            self._key_update_at = self._packet_number + self.packets_per_key
            self.request_key_update()
        if usable and (size := self._mtu.next_probe_size()):
            datagrams += self._probe_path(size, now)
        return datagrams

    def is_reset(self, datagram: bytes) -> bool:
        """Return whether the datagram is a stateless reset for this connection."""
        token = self._peer_cid.stateless_reset_token
        return bool(token) and hmac.compare_digest(datagram[-TOKEN_BYTES:], token)

    @property
    def initial_destination_id(self) -> bytes:
        """The connection ID that the client uses until it learns the server's ID."""
        return self._retry_source_connection_id or self._original_destination_connection_id

    @property
    def is_confirmed(self) -> bool:
        """Whether client and server both know that the handshake is complete."""
        return self._handshake_confirmed

    @property
    def certificate(self) -> x509.Certificate | None:
        """The peer's certificate, or None. The peer has proved that it holds the private key."""
        return next(iter(self.tls.peer_certificates), None)

    @property
    def termination(self) -> ConnectionTerminated | None:
        """Why the connection is closing, or None while it is open.

        aioquic's own event reports the reason only after the last packets have been exchanged.
        """
        return self._close_event

    @property
    def closed_by_peer(self) -> bool:
        """Whether the peer closed the connection."""
        return self._state is QuicConnectionState.DRAINING

    @property
    def alpn(self) -> str:
        """The negotiated ALPN protocol, or '' before negotiation."""
        return self.tls.alpn_negotiated or ""

    @property
    def is_fully_acked(self) -> bool:
        """Whether the peer has acknowledged all data on all streams."""
        return all(stream.sender.is_finished for stream in self._streams.values())

    def abort_stream(self, stream_id: int, code: int) -> None:
        """Abort both directions of a stream."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            self.reset_stream(stream_id, code)
            if not stream.receiver.is_finished:
                self.stop_stream(stream_id, code)

    def unacked_bytes(self, stream_id: int) -> int:
        """Return how many bytes written to a stream are not acknowledged yet."""
        stream = self._streams.get(stream_id)
        return len(stream.sender._buffer) if stream is not None else 0

    def credit(self, stream_id: int, count: int) -> bool:
        """Grant the peer `count` more bytes. Return whether to send a flow control update now."""
        total = self._local_max_data
        total.value += count
        due = total.value - total.sent >= self._credits[0][1]
        stream = self._streams.get(stream_id)
        if stream is not None and not stream.receiver.is_finished:
            stream.max_stream_data_local += count
            due = due or self._is_stream_credit_due(stream)
        return due

    def _initialize(self, peer_cid: bytes) -> None:
        super()._initialize(peer_cid)
        self.tls._request_client_certificate = not self._is_client

    def _replenish_connection_ids(self) -> None:
        super()._replenish_connection_ids()
        if self._tokens is not None:
            for connection_id in self._host_cids:
                if not connection_id.was_sent:
                    connection_id.stateless_reset_token = self._tokens.token(connection_id.cid)

    def _probe_path(self, size: int, now: float) -> list[tuple[bytes, Any]]:
        """Build an MTU probe: a PING frame padded to `size` bytes."""
        builder = QuicPacketBuilder(
            host_cid=self.host_cid,
            is_client=self._is_client,
            max_datagram_size=size,
            packet_number=self._packet_number,
            peer_cid=self._peer_cid.cid,
            spin_bit=self._spin_bit,
            version=self._version or 0,
        )
        builder.start_packet(QuicPacketType.ONE_RTT, self._cryptos[Epoch.ONE_RTT])
        frame = builder.start_frame(
            QuicFrameType.PING, handler=self._on_probe_delivery, handler_args=(size,)
        )
        frame.push_bytes(bytes(builder.remaining_buffer_space))  # PADDING
        return self._flush_builder(
            builder=builder,
            network_path=self._network_paths[0],
            peer_cid=self._peer_cid.cid,
            now=now,
        )

    def _on_probe_delivery(self, delivery: QuicDeliveryState, size: int) -> None:
        self._mtu.record_probe(size, arrived=delivery is QuicDeliveryState.ACKED)
        self._apply_mtu()

    def _check_mtu(self) -> None:
        """Fall back to the minimum datagram size if large datagrams do not arrive."""
        control = self._congestion_control
        lost = control.large_datagram_losses if isinstance(control, Bbr) else 0
        if self._loss._pto_count >= _MTU_RESET_THRESHOLD or lost > _MTU_RESET_THRESHOLD:
            self._mtu.reset()
            self._apply_mtu()

    def _apply_mtu(self) -> None:
        self._max_datagram_size = self._mtu.size
        if isinstance(self._congestion_control, Bbr):
            self._congestion_control.datagram_size = self._mtu.size
            self._congestion_control.large_datagram_losses = 0

    def _is_stream_credit_due(self, stream: QuicStream) -> bool:
        return stream.max_stream_data_local - stream.max_stream_data_local_sent >= self._stream_step

    # The methods below send only the credit that was granted. aioquic's versions double the flow
    # control limits as data arrives, even if the application does not read the data.

    def _write_connection_limits(self, builder: QuicPacketBuilder, space: QuicPacketSpace) -> None:
        for limit, step in self._credits:
            if limit.value - limit.sent >= step:
                self._write_limit(builder, limit)

    def _write_limit(self, builder: QuicPacketBuilder, limit: Limit) -> None:
        frame = builder.start_frame(
            limit.frame_type,
            capacity=CONNECTION_LIMIT_FRAME_CAPACITY,
            handler=self._on_connection_limit_delivery,
            handler_args=(limit,),
        )
        frame.push_uint_var(limit.value)
        limit.sent = limit.value

    def _write_stream_limits(
        self, builder: QuicPacketBuilder, space: QuicPacketSpace, stream: QuicStream
    ) -> None:
        if stream.receiver.is_finished or not self._is_stream_credit_due(stream):
            return
        assert stream.stream_id is not None
        frame = builder.start_frame(
            QuicFrameType.MAX_STREAM_DATA,
            capacity=MAX_STREAM_DATA_FRAME_CAPACITY,
            handler=self._on_max_stream_data_delivery,
            handler_args=(stream,),
        )
        frame.push_uint_var(stream.stream_id)
        frame.push_uint_var(stream.max_stream_data_local)
        stream.max_stream_data_local_sent = stream.max_stream_data_local
