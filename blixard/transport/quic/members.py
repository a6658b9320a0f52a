"""Opens calls and peer streams to the cluster's other nodes over QUIC.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from __future__ import annotations

from collections.abc import Callable

from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Call
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.framing import Head
from blixard.transport.quic.peer_streams import QuicPeerStream
from blixard.transport.quic.ports import PeerAddress


class QuicPeers:
    """Connects to the other nodes over QUIC.

    Implements `blixard.transport.strategy.peers.PeerTransport` and
    `blixard.transport.peer_streams.PeerStreams`. Nodes have the same address as for gRPC: the UDP
    port has the same number as the TCP port.

    :param address: this node's advertised ``HOST:PORT``, sent when a peer stream opens.
    :param find_address: returns a node's ``HOST:PORT`` for its number, or '' if unknown.
    :param engine: the QUIC engine to use. By default, a new engine with its own UDP socket is
        created.
    :param describe: returns a node's name for error messages, or '' to show its address.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        *,
        incarnation: int,
        address: str,
        find_address: Callable[[int], str],
        engine: QuicEngine | None = None,
        describe: Callable[[int], str] = lambda _: "",
    ) -> None:
        self._cluster_id = identity.cluster_id
        self._incarnation = incarnation
        self._address = address
        self._find_address = find_address
        self._engine = engine or QuicEngine(credentials)
        self._describe = describe
        self._pools: dict[int, tuple[str, ConnectionPool]] = {}
        self._replaced_pools: dict[int, ConnectionPool] = {}

    def endpoint(self, to: int, call: Call | None) -> QuicClient:
        """Return an endpoint that calls node `to` on behalf of the client that made `call`.

        If `call` is None, the endpoint uses this node's own identity.
        """
        connections = self._pool_for(to)
        if call is None:
            return QuicClient(connections, incarnation=self._incarnation)
        return QuicClient(
            connections,
            caller=call.caller,
            incarnation=self._incarnation,
            principal=call.principal.encode(),
            address=call.address,
        )

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> QuicPeerStream:
        """Open a peer stream to a node. `on_end` is called when either side ends it."""
        connections = self._pool_for(member)
        return QuicPeerStream(
            connections,
            Head(purpose, caller=self._address, incarnation=self._incarnation),
            is_current=lambda: self._pools.get(member, ("", None))[1] is connections,
            on_end=on_end,
        )

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Do nothing, because QUIC connections have no reconnect backoff."""

    def present(self, credentials: NodeCredentials) -> None:
        """Use this certificate on future connections."""
        self._engine.present(credentials)

    def advertise(self, address: str) -> None:
        """Advertise a new address for this node, starting with the next peer stream."""
        self._address = address

    def on_switch(self, member: int, has_failed: bool) -> None:
        """Replace the connections to a node.

        Calls at a failed address end at once. Other calls may continue until the next switch.
        """
        _, connections = (None, None) if has_failed else self._pools.pop(member, ("", None))
        self.forget(member)
        if connections is not None:
            self._replaced_pools[member] = connections

    def forget(self, member: int) -> None:
        """End all calls to a node."""
        if (replaced := self._replaced_pools.pop(member, None)) is not None:
            replaced.close()
        _, connections = self._pools.pop(member, ("", None))
        if connections is not None:
            connections.close()

    def disconnect(self) -> None:
        """End all calls. The next call connects again."""
        for member in {*self._pools, *self._replaced_pools}:
            self.forget(member)

    async def close(self) -> None:
        """End all calls, and close the engine."""
        self.disconnect()
        await self._engine.close()

    def _pool_for(self, to: int) -> ConnectionPool:
        address = self._find_address(to)
        pool_address, connections = self._pools.get(to, ("", None))
        if connections is not None and pool_address == address:
            return connections
        if not address:
            raise BlixardError(
                Code.UNAVAILABLE, f"the address of member {to} is not known", retry_after=1.0
            )
        self.forget(to)
        host, _, port = address.rpartition(":")
        # Verify the node's identity in the certificate, regardless of the address used.
        peer = NodeIdentity(cluster_id=self._cluster_id, name="", number=to)
        connections = ConnectionPool(
            self._engine,
            PeerAddress(host.strip("[]"), int(port)),
            server_name=peer.host,
            target=self._describe(to),
        )
        self._pools[to] = address, connections
        return connections
