"""Accepts incoming QUIC connections, and counts the refused ones."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from aioquic._buffer import Buffer
from aioquic.quic.configuration import SMALLEST_MAX_DATAGRAM_SIZE, QuicConfiguration
from aioquic.quic.packet import (
    QuicHeader,
    QuicPacketType,
    encode_quic_version_negotiation,
    pull_quic_header,
)

from blixard.model.errors import BlixardError, Code
from blixard.transport.quic.engine import close_codes, refusals
from blixard.transport.quic.engine.admission import HandshakeLimiter, TooManyHandshakes
from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.engine.identity import TlsIdentity
from blixard.transport.quic.engine.link import DatagramPort, Link
from blixard.transport.quic.engine.port import LONG_HEADER, destination_id
from blixard.transport.quic.engine.refusals import RefusalLog
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.udp import Address
from blixard.transport.quic.ports import Accept, Reader, Stream


class QuicAcceptor:
    """Creates connections for the clients of a listening port.

    :param identity: returns the current certificate and the CA for client certificates.
    """

    def __init__(
        self,
        alpns: tuple[str, ...],
        accept: Accept,
        settings: Settings,
        *,
        identity: Callable[[], TlsIdentity],
        refusals: RefusalLog,
        accept_self_signed: Accept | None = None,
    ) -> None:
        self._accept_self_signed = accept_self_signed
        self._alpns = alpns
        self._accept = accept
        self._settings = settings
        self._identity = identity
        self._refusals = refusals
        self._limiter = HandshakeLimiter()
        self._loop = asyncio.get_running_loop()
        self.port: DatagramPort
        self.is_open = bool(alpns)

    def handle_unrouted(self, datagram: bytes, address: Address) -> Link | None:
        """Handle a datagram that belongs to no known connection.

        Returns the new connection if the datagram starts one.
        """
        if datagram and not datagram[0] & LONG_HEADER:
            # The datagram belongs to a connection that this node no longer knows, most likely from
            # before a restart.
            if reset := self._identity().tokens.reset_packet(datagram, destination_id(datagram)):
                self.port.send([(reset, address)])
            return None
        if len(datagram) < SMALLEST_MAX_DATAGRAM_SIZE or not self.is_open:
            return None
        try:
            header = pull_quic_header(Buffer(data=datagram), host_cid_length=0)
        except ValueError:
            return None
        identity = self._identity()
        configuration = identity.server_configuration(self._settings, alpns=self._alpns)
        if header.version is None or header.packet_type is QuicPacketType.VERSION_NEGOTIATION:
            return None
        if header.version not in configuration.supported_versions:
            self._negotiate_version(header, configuration, address)
            return None
        if header.packet_type is not QuicPacketType.INITIAL:
            return None
        try:
            original, retry = self._limiter.admit(header, address, self._loop.time())
        except TooManyHandshakes:
            self._refusals.record(refusals.TOO_MANY, str(address[0]))
            return None
        if retry:
            self.port.send([(retry, address)])
            return None
        core = CoreConnection(
            configuration,
            streams=self._settings.streams,
            datagram_bytes=self._settings.datagram_bytes,
            tokens=identity.tokens,
            original_destination=original or header.destination_cid,
            retry_source=header.destination_cid if original else None,
        )
        host = str(address[0])
        self._limiter.handshake_started(host)
        return Link(
            core,
            self.port,
            self._settings,
            is_client=False,
            authenticate=lambda link: self._authenticate(link, identity),
            on_closed=self._on_closed,
            on_handshake_done=lambda: self._limiter.handshake_finished(host),
        )

    def _negotiate_version(
        self, header: QuicHeader, configuration: QuicConfiguration, address: Address
    ) -> None:
        self._refusals.record(refusals.UNKNOWN_VERSION, str(address[0]), f"{header.version:#x}")
        packet = encode_quic_version_negotiation(
            source_cid=header.destination_cid,
            destination_cid=header.source_cid,
            supported_versions=configuration.supported_versions,
        )
        self.port.send([(packet, address)])

    def _authenticate(self, link: Link, identity: TlsIdentity) -> Callable[[Stream], Reader]:
        if self._accept_self_signed and link.certificate.issuer == link.certificate.subject:
            return self._accept_self_signed(link)
        if reason := identity.certificate_error(link.certificate):
            link.refuse(close_codes.BAD_CERTIFICATE, reason)
            raise BlixardError(Code.UNAUTHENTICATED, reason)
        return self._accept(link)

    def _on_closed(self, link: Link) -> None:
        """Record a refusal if this node closed the connection because of a handshake error.

        Connections that the `accept` callback refuses are counted by that callback.
        """
        termination = link.termination
        if (
            link.established
            or link.closed_by_peer
            or termination is None
            or termination.frame_type is None
        ):
            return
        reason = {
            close_codes.CERTIFICATE_REQUIRED: refusals.NO_CERTIFICATE,
            close_codes.BAD_CERTIFICATE: refusals.BAD_CERTIFICATE,
            close_codes.NO_ALPN: refusals.UNKNOWN_ALPN,
        }.get(termination.error_code, refusals.BROKEN_HANDSHAKE)
        self._refusals.record(reason, link.address.host, termination.reason_phrase)
