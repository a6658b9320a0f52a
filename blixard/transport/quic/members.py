"""Calls to the other members of the cluster over QUIC."""

from __future__ import annotations

from collections.abc import Callable

from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.services.call import Call
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.connections import Connections
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.framing import Head
from blixard.transport.quic.lines import QuicLine
from blixard.transport.quic.ports import PeerAddress


class QuicMembers:
    """Implements transport.strategy.peers.Wire and transport.lines.Lines.

    Members are found as for gRPC, by the replicated table: their UDP port has the same number.

    :param address: where others reach this node, ``HOST:PORT``; told with Raft's lines.
    :param find: where a member is, by its number, ``HOST:PORT``; '' where that is not known.
    """

    def __init__(
        self,
        me: NodeIdentity,
        credentials: NodeCredentials,
        *,
        incarnation: int,
        address: str,
        find: Callable[[int], str],
    ) -> None:
        self._cluster_id = me.cluster_id
        self._incarnation = incarnation
        self._address = address
        self._find = find
        self._engine = QuicEngine(credentials)
        self._held: dict[int, tuple[str, Connections]] = {}

    def endpoint(self, to: int, call: Call | None) -> QuicClient:
        """As Wire.endpoint."""
        connections = self._connections(to)
        if call is None:
            return QuicClient(connections, incarnation=self._incarnation)
        return QuicClient(
            connections,
            caller=call.caller,
            incarnation=self._incarnation,
            principal=call.principal.told(),
            address=call.address,
        )

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> QuicLine:
        """As Lines.open."""
        connections = self._connections(member)
        return QuicLine(
            connections,
            Head(purpose, caller=self._address, incarnation=self._incarnation),
            current=lambda: self._held.get(member, ("", None))[1] is connections,
            on_end=on_end,
        )

    def revive(self, member: int, purpose: str) -> None:
        """As Lines.revive: each attempt is a new one here."""

    def present(self, credentials: NodeCredentials) -> None:
        """Prove with this certificate who this node is, on connections from now on."""
        self._engine.present(credentials)

    def moved(self, address: str) -> None:
        """Others reach this node there from now on: they are told with the next line."""
        self._address = address

    def forget(self, member: int) -> None:
        """End all calls to a member."""
        _, connections = self._held.pop(member, ("", None))
        if connections is not None:
            connections.close()

    async def close(self) -> None:
        """End all calls."""
        for member in tuple(self._held):
            self.forget(member)
        await self._engine.close()

    def _connections(self, to: int) -> Connections:
        address = self._find(to)
        known, connections = self._held.get(to, ("", None))
        if connections is not None and known == address:
            return connections
        if not address:
            raise BlixardError(
                Code.UNAVAILABLE, f"the address of member {to} is not known", retry_after=1.0
            )
        self.forget(to)
        host, _, port = address.rpartition(":")
        # The certificate is to be that member's; under which name it is reached does not matter.
        there = NodeIdentity(cluster_id=self._cluster_id, name="", number=to)
        connections = Connections(
            self._engine, PeerAddress(host.strip("[]"), int(port)), server_name=there.host
        )
        self._held[to] = address, connections
        return connections
