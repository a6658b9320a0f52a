"""A QUIC engine that sends each datagram directly or through a relay, using a `PathEndpoint`."""

from __future__ import annotations

from collections.abc import Callable

from blixard.model.errors import BlixardError, Code, Reason
from blixard.security.pki import NodeCredentials
from blixard.transport.paths.endpoint import PathEndpoint
from blixard.transport.paths.peer import VIRTUAL_PORT, virtual_host
from blixard.transport.quic.engine import QuicEngine, Settings
from blixard.transport.quic.ports import Connection, PeerAddress

_SETTINGS = Settings(datagram_bytes=1452)
"""The datagram size is limited to what fits on a direct path.

A relay accepts larger datagrams, but they would be lost after a switch to a direct path.
"""


def virtual_address(peer_id: str) -> PeerAddress:
    """Return the address at which a `PathEngine` reaches a peer."""
    return PeerAddress(virtual_host(peer_id), VIRTUAL_PORT)


class PathEngine(QuicEngine):
    """Connects to peers at their `virtual_address`.

    Call `serve` with `PathEndpoint.open_socket` before connecting.
    """

    def __init__(
        self,
        credentials: NodeCredentials,
        paths: PathEndpoint,
        on_refusal: Callable[[str], None] = lambda _: None,
    ) -> None:
        super().__init__(credentials, settings=_SETTINGS, on_refusal=on_refusal)
        self._paths = paths

    async def connect(self, address: PeerAddress, *, alpn: str, server_name: str) -> Connection:
        """Connect to a peer. If no path works, fail without waiting for the handshake timeout."""
        peer = self._paths.peer_at(address.host)
        # Also fail if `serve` has not opened a port, because the base class would create a real
        # socket for the virtual address.
        if peer is None or not await peer.wait_for_path() or not self._ports:
            if outage := self._paths.relays.outage:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"no direct path works, and no relay is connected: {outage}",
                    reason=Reason.RELAY_DISCONNECTED,
                )
            raise BlixardError(Code.UNAVAILABLE, "no direct or relayed path works")
        try:
            return await super().connect(address, alpn=alpn, server_name=server_name)
        except BlixardError as error:
            message = error.message.removeprefix(f"{address.host}:{address.port}: ")
            raise BlixardError(error.code, message) from error
