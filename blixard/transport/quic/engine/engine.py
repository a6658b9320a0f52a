"""Implements `blixard.transport.quic.ports.Engine` with aioquic."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress

from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine import close_codes
from blixard.transport.quic.engine.acceptor import QuicAcceptor
from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.engine.identity import TlsIdentity
from blixard.transport.quic.engine.link import Link
from blixard.transport.quic.engine.port import OpenSocket, Port, udp_opener
from blixard.transport.quic.engine.refusals import RefusalLog
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.udp import Address
from blixard.transport.quic.ports import Accept, Connection, PeerAddress


class QuicEngine:
    """Makes and accepts connections between peers that have a certificate from the cluster CA.

    :param credentials: this node's credentials; see `present`.
    :param on_refusal: called for each refused peer, with one of
        the reasons in `blixard.transport.quic.engine.refusals`.
    """

    def __init__(
        self,
        credentials: NodeCredentials,
        *,
        settings: Settings | None = None,
        on_refusal: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._identity = TlsIdentity(credentials)
        self._settings = settings or Settings()
        self._refusals = RefusalLog(on_refusal)
        self._acceptors: list[QuicAcceptor] = []
        self._ports: list[Port] = []
        self._closed = False

    def present(self, credentials: NodeCredentials) -> None:
        """Present this certificate on future connections. Open connections continue."""
        self._identity = TlsIdentity(credentials)

    async def connect(self, address: PeerAddress, *, alpn: str, server_name: str) -> Connection:
        """Connect to a peer, trying each of its host's addresses until one responds."""
        label = f"{address.host}:{address.port}"
        if self._closed:
            raise BlixardError(Code.UNAVAILABLE, f"{label}: this node is shutting down")
        *others, last = await _resolve(address)
        for resolved in others:
            try:
                return await self._connect(resolved, label, alpn, server_name)
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
        return await self._connect(last, label, alpn, server_name)

    async def _connect(
        self, resolved: tuple[int, Address], label: str, alpn: str, server_name: str
    ) -> Link:
        family, target = resolved
        try:
            port = self._outgoing_port(family)
        except OSError as error:
            raise BlixardError(Code.UNAVAILABLE, f"{label}: {error.strerror or error}") from error
        configuration = self._identity.client_configuration(
            self._settings, alpn=alpn, server_name=server_name
        )
        core = CoreConnection(
            configuration,
            streams=self._settings.streams,
            datagram_bytes=self._settings.datagram_bytes,
        )
        core.connect(target, asyncio.get_running_loop().time())
        link = Link(core, port, self._settings, is_client=True, authenticate=lambda _: None)
        link.flush()
        try:
            await link.handshake_done
        except asyncio.CancelledError:
            link.close()
            raise
        if link.termination is not None:
            raise close_codes.connect_error(link.termination, label)
        return link

    async def listen(self, host: str, port: int, *, alpns: Sequence[str], accept: Accept) -> int:
        """Accept connections for `alpns` on a UDP port, and return the port number."""
        return self.serve(udp_opener(await bind_udp(host, port)), alpns=alpns, accept=accept)

    def serve(
        self,
        open_socket: OpenSocket,
        *,
        alpns: Sequence[str],
        accept: Accept,
        accept_self_signed: Accept | None = None,
    ) -> int:
        """Accept connections for `alpns` on a given socket, and return its port number.

        :param accept_self_signed: receives the clients that present a self-signed certificate, and
            must authenticate them by other means. By default they are refused.
        """
        acceptor = QuicAcceptor(
            tuple(alpns),
            accept,
            self._settings,
            identity=lambda: self._identity,
            refusals=self._refusals,
            accept_self_signed=accept_self_signed,
        )
        listening = Port(open_socket, acceptor.handle_unrouted)
        acceptor.port = listening
        self._acceptors.append(acceptor)
        self._ports.append(listening)
        bound_port: int = listening.address[1]
        return bound_port

    async def close(self, *, grace_seconds: float = 0) -> None:
        """Give open streams `grace_seconds` to finish, then close all connections and ports."""
        self._closed = True
        for acceptor in self._acceptors:
            acceptor.is_open = False
        links = [link for port in self._ports for link in port.links]
        if grace_seconds and links:
            with suppress(TimeoutError):
                async with asyncio.timeout(grace_seconds):
                    await asyncio.gather(*(link.drain() for link in links))
        for link in links:
            link.close(reason="the node is shutting down")
            link.flush()
            link.cancel_timers()
        for port in self._ports:
            port.close()
        self._ports.clear()

    def _outgoing_port(self, family: int) -> Port:
        """Return a port for outgoing connections of this family, reusing a wildcard listener."""
        for port in self._ports:
            if port.family == family and ipaddress.ip_address(port.address[0]).is_unspecified:
                return port
        anywhere = ("::", 0) if family == socket.AF_INET6 else ("0.0.0.0", 0)  # noqa: S104 - client port: accepts no connections
        port = Port(udp_opener(_bind_socket(family, anywhere)))
        self._ports.append(port)
        return port


async def bind_udp(host: str, port: int) -> socket.socket:
    """Return a UDP socket that is bound to the host's first address.

    :raises OSError: if binding fails.
    """
    return _bind_socket(*(await _resolve(PeerAddress(host, port)))[0])


async def _resolve(address: PeerAddress) -> list[tuple[int, Address]]:
    """Return all addresses of a host, each with its address family."""
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(
            address.host, address.port, type=socket.SOCK_DGRAM
        )
    except socket.gaierror as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{address.host}: no such host ({error.strerror})"
        ) from error
    return [(family, target) for family, _, _, _, target in address_infos]


def _bind_socket(family: int, address: Address) -> socket.socket:
    bound = socket.socket(family, socket.SOCK_DGRAM)
    try:
        if family == socket.AF_INET6:
            # Make "::" include IPv4.
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound
