"""A QUIC connection with the address discovery extension, and a minimal driver for it.

aioquic has no public API for extensions, so this module overrides some of its private methods.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
from collections.abc import Callable, Sequence
from typing import Any

from aioquic._buffer import Buffer
from aioquic.buffer import encode_uint_var
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection, QuicReceiveContext
from aioquic.quic.events import QuicEvent
from aioquic.quic.packet_builder import QuicDeliveryState, QuicPacketBuilder
from aioquic.quic.recovery import QuicPacketSpace
from aioquic.tls import Epoch, ExtensionType

ALPN = "/iroh-qad/0"
FINISHED = 1
"""The application error code with which iroh closes a connection normally."""

Address = tuple[Any, ...]
Send = Callable[[Sequence[tuple[bytes, Address]]], None]

_TRANSPORT_PARAMETER = 0x9F81A176
_SENDS_REPORTS, _WANTS_REPORTS, _DOES_BOTH = range(3)
_OBSERVED_IPV4, _OBSERVED_IPV6 = 0x9F81A6, 0x9F81A7
_FRAME_BYTES_MAX = 4 + 8 + 16 + 2

# aioquic would log a warning for every invalid packet from any sender.
logging.getLogger("quic").setLevel(logging.CRITICAL)


class DiscoveryConnection(QuicConnection):
    """A connection for address discovery.

    The server side reports the client's address, and the client side stores that address in
    `observed_address`.

    The connection allows no streams.
    """

    def __init__(self, configuration: QuicConfiguration, **connection_ids: Any) -> None:
        super().__init__(configuration=configuration, **connection_ids)
        self.observed_address: tuple[str, int] | None = None
        self._reported: Address | None = None
        self._sequence = -1
        for limit in (self._local_max_streams_bidi, self._local_max_streams_uni):
            limit.value = limit.sent = 0
        if configuration.is_client:
            handlers = self._QuicConnection__frame_handlers  # type: ignore[attr-defined]
            for frame_type in (_OBSERVED_IPV4, _OBSERVED_IPV6):
                handlers[frame_type] = (self._handle_report, frozenset({Epoch.ONE_RTT}))

    def _serialize_transport_parameters(self) -> bytes:
        role = _WANTS_REPORTS if self._is_client else _SENDS_REPORTS
        parameter = encode_uint_var(_TRANSPORT_PARAMETER) + bytes((1, role))
        return super()._serialize_transport_parameters() + parameter

    def _peer_wants_reports(self) -> bool:
        for kind, data in self.tls.received_extensions or ():
            if kind == ExtensionType.QUIC_TRANSPORT_PARAMETERS:
                parameters = Buffer(data=data)  # aioquic has checked the lengths
                while not parameters.eof():
                    identifier = parameters.pull_uint_var()
                    value = parameters.pull_bytes(parameters.pull_uint_var())
                    if identifier == _TRANSPORT_PARAMETER and value:
                        return value[-1] in (_WANTS_REPORTS, _DOES_BOTH)
        return False

    def _write_connection_limits(self, builder: QuicPacketBuilder, space: QuicPacketSpace) -> None:
        # aioquic calls this method for each packet after the handshake, so it serves as the hook
        # for adding the frame that reports the client's address.
        super()._write_connection_limits(builder, space)
        address = self.get_peer_address()
        if self._is_client or address in (None, self._reported) or not self._peer_wants_reports():
            return
        assert address is not None
        host = _unmapped(ipaddress.ip_address(address[0]))
        frame = builder.start_frame(
            _OBSERVED_IPV4 if host.version == 4 else _OBSERVED_IPV6,
            capacity=_FRAME_BYTES_MAX,
            handler=self._on_report_delivery,
        )
        self._sequence += 1
        frame.push_uint_var(self._sequence)
        frame.push_bytes(host.packed)
        frame.push_uint16(address[1])
        self._reported = address

    def _on_report_delivery(self, delivery: QuicDeliveryState) -> None:
        if delivery is not QuicDeliveryState.ACKED:
            self._reported = None

    def _handle_report(self, _: QuicReceiveContext, frame_type: int, frame: Buffer) -> None:
        sequence = frame.pull_uint_var()
        host = ipaddress.ip_address(frame.pull_bytes(4 if frame_type == _OBSERVED_IPV4 else 16))
        port = frame.pull_uint16()
        if sequence > self._sequence:
            self._sequence = sequence
            self.observed_address = (str(_unmapped(host)), port)


class Driver:
    """Sends a connection's datagrams and runs its timer.

    :param on_events: called with the new events after each datagram and each timeout.
    """

    def __init__(
        self,
        connection: DiscoveryConnection,
        send: Send,
        on_events: Callable[[Driver, list[QuicEvent]], None],
    ) -> None:
        self.connection = connection
        self._send = send
        self._on_events = on_events
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def receive(self, datagram: bytes, address: Address) -> None:
        """Process a datagram."""
        self.connection.receive_datagram(datagram, address, self._loop.time())
        self.flush()

    def flush(self) -> None:
        """Send what is due, set the timer, and report the events."""
        self._send(self.connection.datagrams_to_send(self._loop.time()))
        self._cancel_timer()
        if (due_at := self.connection.get_timer()) is not None:
            self._timer = self._loop.call_at(due_at, self._on_timer, due_at)
        self._on_events(self, list(iter(self.connection.next_event, None)))

    def close(self) -> None:
        """Tell the other side that the connection is finished, and stop at once."""
        self.connection.close(FINISHED, reason_phrase="finished")
        self._send(self.connection.datagrams_to_send(self._loop.time()))
        self._cancel_timer()

    def _on_timer(self, due_at: float) -> None:
        self.connection.handle_timer(max(due_at, self._loop.time()))
        self.flush()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


def _unmapped(
    host: ipaddress.IPv4Address | ipaddress.IPv6Address,
) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Return the IPv4 address that a dual-stack socket reports as ``::ffff:a.b.c.d``."""
    return (host.ipv4_mapped or host) if isinstance(host, ipaddress.IPv6Address) else host
