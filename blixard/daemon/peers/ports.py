"""Defines what a node's services and control loops need from the connections to other nodes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from blixard.hypervisor.contract.native_tls import NativeTls
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.images.ports import ImageMover
from blixard.model.base import Value
from blixard.model.replicated.members import MemberPaths
from blixard.reconcile.replication.ports import ReplicationTransport
from blixard.services.base.ports import PeerConnections


class PeerPorts(PeerConnections, Protocol):
    """Calls and bulk data transfers to other nodes. `address` is this node's peer address."""

    address: str
    image_transfers: ImageMover
    tunnels: Tunnels
    native_tls: NativeTls | None
    replication_transport: ReplicationTransport

    async def call_peer(self, node: str, request: Value) -> Value:
        """Send a request to another node, as this node, and return the reply."""
        ...

    def own_paths(self) -> MemberPaths | None:
        """Return how other nodes can reach this node through NAT, for the members table.

        The result, if any, holds this node's public key, relay servers and TCP reachability.
        """
        ...

    def changed_addresses(self) -> Mapping[int, str]:
        """Return the members' new addresses that are not yet in the members table, by member ID."""
        ...
