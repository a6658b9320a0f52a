"""Asks a relay for the public address of a UDP socket that the caller owns."""

from __future__ import annotations

import asyncio
import ssl

from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated, QuicEvent
from aioquic.quic.packet import QuicProtocolVersion

from blixard.model.errors import BlixardError, Code
from blixard.transport.relay.dial import parse_url
from blixard.transport.relay.discovery.connection import (
    ALPN,
    Address,
    DiscoveryConnection,
    Driver,
    Send,
)


class AddressDiscovery:
    """The client of one relay's address discovery.

    A NAT maps each socket to its own public port, so the query must use the socket that will carry
    the traffic. The owner of that socket passes incoming datagrams to `receive`.

    :param url: the relay's URL. The relay's certificate must be valid for the host in this URL.
    :param send: sends datagrams from the socket.
    :param ca_pem: CA certificates to trust in addition to the system's.
    """

    def __init__(self, url: str, send: Send, *, ca_pem: bytes = b"") -> None:
        self._send = send
        self._server: Address = ()
        self._driver: Driver | None = None
        self._lock = asyncio.Lock()
        system = ssl.get_default_verify_paths()
        self._configuration = QuicConfiguration(
            alpn_protocols=[ALPN],
            server_name=parse_url(url).raw_host,
            cadata=ca_pem or None,
            # Prefer the system's CA directory to its CA bundle file, because the complete bundle
            # would be parsed for each handshake.
            capath=system.capath,
            cafile=None if system.capath else system.cafile,
            supported_versions=[QuicProtocolVersion.VERSION_1],
        )

    def receive(self, datagram: bytes, address: Address) -> bool:
        """Process a datagram if it comes from the relay. Return False for any other sender."""
        if address[:2] != self._server[:2]:
            return False
        if self._driver is not None:
            self._driver.receive(datagram, self._server)
        return True

    async def discover(self, server: Address, timeout_seconds: float = 3.0) -> tuple[str, int]:
        """Return the IP address and port from which the relay receives the socket's datagrams.

        :param server: the relay's IP address and discovery port, in the socket's address family.
            For example, a dual-stack socket needs ``::ffff:a.b.c.d``.
        :raises BlixardError: UNAVAILABLE if the relay does not answer or the handshake fails.
        """
        loop = asyncio.get_running_loop()
        finished = asyncio.Event()
        connection = DiscoveryConnection(self._configuration)
        problem = "no answer"

        def on_events(_: Driver, events: list[QuicEvent]) -> None:
            nonlocal problem
            for event in events:
                if isinstance(event, ConnectionTerminated):
                    problem = repr(event.reason_phrase[:200])
                    finished.set()
            if connection.observed_address is not None:
                finished.set()

        async with self._lock:
            self._server = server
            self._driver = driver = Driver(connection, self._send, on_events)
            timer = loop.call_later(timeout_seconds, finished.set)
            try:
                connection.connect(server, loop.time())
                driver.flush()
                await finished.wait()
            finally:
                timer.cancel()
                self._driver = None
                driver.close()
        if connection.observed_address is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"address discovery at {server[0]}, UDP port {server[1]}, failed: {problem}",
            )
        return connection.observed_address
