"""Runs this node's QUIC listener, which serves other members and API clients."""

from __future__ import annotations

from collections.abc import Callable

from blixard.config.formats import parse_bind_address
from blixard.config.settings import Settings
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Dispatcher
from blixard.transport.admission import Admission
from blixard.transport.calls import Observer
from blixard.transport.limits import Limits
from blixard.transport.paths.udp_port import SharedUdpPort, format_address
from blixard.transport.peer_streams import ServeStream
from blixard.transport.quic import peer_streams
from blixard.transport.quic.alpn_protocols import ALPNS, served_alpns
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.engine.port import OpenSocket
from blixard.transport.quic.join_server import JoinServer
from blixard.transport.quic.peer_streams import PeerStreamServer
from blixard.transport.quic.ports import Connection, Reader, Stream

GRACE_SECONDS = 5.0


class QuicListener:
    """Serves a dispatcher over QUIC.

    `open` listens on the node's UDP port. `open_paths` listens on a virtual socket that also
    receives through relays (see `blixard.transport.paths`).

    :param on_refusal: called with the reason for each peer that is refused before its first call.
    """

    def __init__(
        self,
        settings: Settings,
        dispatcher: Dispatcher,
        admission: Admission,
        serve_stream: ServeStream,
        *,
        observer: Observer,
        limits: Limits,
        on_refusal: Callable[[str], None],
    ) -> None:
        self._settings = settings
        self._authenticator = QuicAuthenticator(dispatcher, admission)
        self._server = CallServer(
            dispatcher, self._authenticator.admit, observer=observer, limits=limits
        )
        self._stream_server = PeerStreamServer(self._authenticator, serve_stream)
        self._join_server = JoinServer(dispatcher, observer)
        self.on_refusal = on_refusal
        self._engine: QuicEngine | None = None

    def open(self, credentials: NodeCredentials, udp: SharedUdpPort) -> str:
        """Serve on the node's UDP port, and return the address."""
        alpns = served_alpns(self._settings.transport.iroh.alpn_protocols)
        self._engine = QuicEngine(credentials, on_refusal=self.on_refusal)
        port = self._engine.serve(
            udp.open_listener, alpns=(*alpns, *peer_streams.ALPNS), accept=self._accept
        )
        return format_address((parse_bind_address(self._settings.cluster.bind_address)[0], port))

    def open_paths(
        self, engine: QuicEngine, paths: OpenSocket, on_admitted: Callable[[Connection], None]
    ) -> None:
        """Serve members and joining hosts on the virtual socket that can use relays.

        Unlike `open`, this method serves all ALPN protocols regardless of the settings, because
        QUIC may be the only transport of a member that connects through a relay.
        """

        def accept(connection: Connection) -> Callable[[Stream], Reader]:
            on_stream = self._accept(connection)
            on_admitted(connection)
            return on_stream

        self._engine = engine
        engine.serve(
            paths,
            alpns=(*ALPNS.values(), *peer_streams.ALPNS),
            accept=accept,
            accept_self_signed=self._join_server.accept,
        )

    def _accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """Return the handler for a new connection's streams, chosen by its ALPN protocol."""
        server = self._stream_server if connection.alpn in peer_streams.ALPNS else self._server
        return server.accept(connection)

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new connections."""
        if self._engine is not None:
            self._engine.present(credentials)

    def disconnect_member(self, member: int) -> None:
        """Close the connections of a member that was removed."""
        self._authenticator.forget(member)

    async def close(self) -> None:
        """Stop accepting calls, and let running calls finish for a few seconds."""
        if self._engine is not None:
            self._stream_server.close()
            await self._engine.close(grace_seconds=GRACE_SECONDS)
            await self._server.wait_idle()
