"""Runs this node's QUIC listener, which serves other members and API clients."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from blixard.config.formats import parse_bind_address
from blixard.config.settings import Settings
from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Dispatcher
from blixard.transport.admission import Admission
from blixard.transport.calls import Observer
from blixard.transport.limits import Limits
from blixard.transport.peer_streams import ServeStream
from blixard.transport.quic import peer_streams
from blixard.transport.quic.alpn_protocols import served_alpns
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.peer_streams import PeerStreamServer
from blixard.transport.quic.ports import Connection, Reader, Stream

if TYPE_CHECKING:
    from blixard.transport.quic.engine import QuicEngine

GRACE_SECONDS = 5.0


class QuicListener:
    """Serves a dispatcher on the UDP port with the same number as the TCP peer port.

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
        self._on_refusal = on_refusal
        self._engine: QuicEngine | None = None

    async def open(self, credentials: NodeCredentials) -> str:
        """Listen and return the address.

        :raises BlixardError: FAILED_PRECONDITION on failure.
        """
        from blixard.transport.quic.engine import QuicEngine  # noqa: PLC0415 - rarely needed

        address = self._settings.cluster.bind_address
        host, port = parse_bind_address(address)
        alpns = (*served_alpns(self._settings.transport.iroh.alpn_protocols), *peer_streams.ALPNS)
        self._engine = QuicEngine(credentials, on_refusal=self._on_refusal)
        try:
            port = await self._engine.listen(host, port, alpns=alpns, accept=self._accept)
        except OSError as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot listen for QUIC on {address} (UDP): {error.strerror or error}",
            ) from error
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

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
