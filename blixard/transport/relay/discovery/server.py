"""Answers address discovery queries on a UDP socket.

iroh's protocol does not authenticate these queries. A client learns only its own address.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence

from aioquic._buffer import Buffer
from aioquic.quic import events
from aioquic.quic.configuration import SMALLEST_MAX_DATAGRAM_SIZE, QuicConfiguration
from aioquic.quic.packet import QuicPacketType, QuicProtocolVersion, pull_quic_header
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.transport.listening import bind
from blixard.transport.quic.engine.admission import HandshakeLimiter, TooManyHandshakes
from blixard.transport.quic.engine.port import destination_id
from blixard.transport.quic.engine.udp import UdpSocket
from blixard.transport.relay.discovery.connection import ALPN, Address, DiscoveryConnection, Driver

_IDLE_SECONDS = 35.0
"""The idle timeout. An iroh client stays connected, and sends a keepalive every 25 seconds."""

_HANDSHAKE_INTERVAL_SECONDS = 0.02
_HANDSHAKE_BURST_SECONDS = 1.0
"""These two values limit the handshakes to 50 per second, in bursts of about 50.

Without the limit, unauthenticated clients could slow down the relay's forwarding.
"""


def server_configuration(chain_pem: bytes, key_pem: bytes) -> QuicConfiguration:
    """Return the configuration for a certificate chain and its key.

    :raises ValueError, TypeError: if either cannot be parsed.
    """
    certificate, *chain = x509.load_pem_x509_certificates(chain_pem)
    return QuicConfiguration(
        is_client=False,
        alpn_protocols=[ALPN],
        certificate=certificate,
        certificate_chain=chain,
        private_key=load_pem_private_key(key_pem, password=None),
        idle_timeout=_IDLE_SECONDS,
        supported_versions=[QuicProtocolVersion.VERSION_1],
    )


class DiscoveryServer:
    """Serves one UDP address. Assign `configuration` to replace the certificate.

    :param host: an IP address.
    :param on_discovery: called for each completed handshake.
    :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
    """

    def __init__(
        self,
        host: str,
        port: int,
        configuration: QuicConfiguration,
        on_discovery: Callable[[], None],
    ) -> None:
        self.configuration = configuration
        self._on_discovery = on_discovery
        self._loop = asyncio.get_running_loop()
        self._routes: dict[bytes, Driver] = {}
        self._hosts: dict[Driver, str] = {}
        # A connection counts as a handshake until it ends, so the limiter also bounds the open
        # connections.
        self._limiter = HandshakeLimiter()
        self._busy_until = 0.0
        sock = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
        try:
            bind(sock, (host, port), f"{host}:{port} (UDP)")
        except BaseException:
            sock.close()
            raise
        self._socket = UdpSocket(sock, on_datagrams=self._on_datagrams, on_burst_end=lambda: None)
        self.port: int = self._socket.address[1]

    def close(self) -> None:
        """Close all connections and the socket."""
        for driver in self._hosts:
            driver.close()
        self._socket.close()

    def _on_datagrams(self, datagrams: Sequence[bytes], address: Address) -> None:
        for datagram in datagrams:
            driver = self._routes.get(destination_id(datagram)) or self._accept(datagram, address)
            if driver is not None:
                driver.receive(datagram, address)

    def _accept(self, datagram: bytes, address: Address) -> Driver | None:
        now = self._loop.time()
        is_busy = self._busy_until > now + _HANDSHAKE_BURST_SECONDS
        if is_busy or len(datagram) < SMALLEST_MAX_DATAGRAM_SIZE:
            return None
        try:
            header = pull_quic_header(Buffer(data=datagram), host_cid_length=0)
            if (
                header.packet_type is not QuicPacketType.INITIAL
                or header.version not in self.configuration.supported_versions
            ):
                return None
            original, retry = self._limiter.admit(header, address, now)
        except (ValueError, TooManyHandshakes):
            return None
        if retry:
            self._socket.send([(retry, address)])
            return None
        self._busy_until = max(now, self._busy_until) + _HANDSHAKE_INTERVAL_SECONDS
        connection = DiscoveryConnection(
            self.configuration,
            original_destination_connection_id=original or header.destination_cid,
            retry_source_connection_id=header.destination_cid if original else None,
        )
        driver = Driver(connection, self._socket.send, self._on_events)
        self._routes[header.destination_cid] = self._routes[connection.host_cid] = driver
        self._hosts[driver] = str(address[0])
        self._limiter.handshake_started(self._hosts[driver])
        return driver

    def _on_events(self, driver: Driver, new_events: list[events.QuicEvent]) -> None:
        for event in new_events:
            match event:
                case events.HandshakeCompleted():
                    self._on_discovery()
                case events.ConnectionIdIssued():
                    self._routes[event.connection_id] = driver
                case events.ConnectionIdRetired():
                    self._routes.pop(event.connection_id, None)
                case events.ConnectionTerminated():
                    self._routes = {k: v for k, v in self._routes.items() if v is not driver}
                    self._limiter.handshake_finished(self._hosts.pop(driver))
