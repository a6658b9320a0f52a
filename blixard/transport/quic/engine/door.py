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
from blixard.transport.quic.engine import endings, refusals
from blixard.transport.quic.engine.admission import Admission, TooMany
from blixard.transport.quic.engine.core import Core
from blixard.transport.quic.engine.identity import Identity
from blixard.transport.quic.engine.link import Link, Way
from blixard.transport.quic.engine.port import LONG_HEADER, destination
from blixard.transport.quic.engine.refusals import Refusals
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.udp import Address
from blixard.transport.quic.ports import Accept, Reader, Stream


class Door:
    """Creates connections for the clients of a listening port.

    :param identity: returns the current certificate and the CA for client certificates.
    """

    def __init__(
        self,
        alpns: tuple[str, ...],
        accept: Accept,
        settings: Settings,
        *,
        identity: Callable[[], Identity],
        refused: Refusals,
    ) -> None:
        self._alpns = alpns
        self._accept = accept
        self._settings = settings
        self._identity = identity
        self._refused = refused
        self._admission = Admission()
        self._loop = asyncio.get_running_loop()
        self.way: Way
        self.open = True

    def stranger(self, datagram: bytes, address: Address) -> Link | None:
        """Handle a datagram of no known connection. Return the new connection, if any."""
        if datagram and not datagram[0] & LONG_HEADER:
            # The datagram belongs to a forgotten connection, most likely from before a restart.
            if reset := self._identity().tokens.answer(datagram, destination(datagram)):
                self.way.send([(reset, address)])
            return None
        if len(datagram) < SMALLEST_MAX_DATAGRAM_SIZE or not self.open:
            return None
        try:
            header = pull_quic_header(Buffer(data=datagram), host_cid_length=0)
        except ValueError:
            return None
        identity = self._identity()
        configuration = identity.server(self._settings, alpns=self._alpns)
        if header.version is None or header.packet_type is QuicPacketType.VERSION_NEGOTIATION:
            return None
        if header.version not in configuration.supported_versions:
            self._other_version(header, configuration, address)
            return None
        if header.packet_type is not QuicPacketType.INITIAL:
            return None
        try:
            original, retry = self._admission.judge(header, address, self._loop.time())
        except TooMany:
            self._refused.add(refusals.TOO_MANY, str(address[0]))
            return None
        if retry:
            self.way.send([(retry, address)])
            return None
        core = Core(
            configuration,
            streams=self._settings.streams,
            datagram_bytes=self._settings.datagram_bytes,
            tokens=identity.tokens,
            original_destination=original or header.destination_cid,
            retry_source=header.destination_cid if original else None,
        )
        host = str(address[0])
        self._admission.enter(host)
        return Link(
            core,
            self.way,
            self._settings,
            client=False,
            greet=lambda link: self._greet(link, identity),
            ended=self._ended,
            known=lambda: self._admission.leave(host),
        )

    def _other_version(
        self, header: QuicHeader, configuration: QuicConfiguration, address: Address
    ) -> None:
        self._refused.add(refusals.UNKNOWN_VERSION, str(address[0]), f"{header.version:#x}")
        answer = encode_quic_version_negotiation(
            source_cid=header.destination_cid,
            destination_cid=header.source_cid,
            supported_versions=configuration.supported_versions,
        )
        self.way.send([(answer, address)])

    def _greet(self, link: Link, identity: Identity) -> Callable[[Stream], Reader]:
        if why := identity.accepts(link.certificate):
            link.refuse(endings.BAD_CERTIFICATE, why)
            raise BlixardError(Code.UNAUTHENTICATED, why)
        return self._accept(link)

    def _ended(self, link: Link) -> None:
        """Count a handshake that this node failed. `accept` counts its own refusals."""
        end = link.end
        if link.established or link.ended_by_peer or end is None or end.frame_type is None:
            return
        reason = {
            endings.CERTIFICATE_REQUIRED: refusals.NO_CERTIFICATE,
            endings.BAD_CERTIFICATE: refusals.BAD_CERTIFICATE,
            endings.NO_ALPN: refusals.UNKNOWN_ALPN,
        }.get(end.error_code, refusals.BROKEN_HANDSHAKE)
        self._refused.add(reason, link.address.host, end.reason_phrase)
