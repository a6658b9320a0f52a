"""Stand-ins for the parts of a daemon that an in-process node without listeners lacks."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import NoReturn

from blixard.daemon.images.sharing import DisabledMover
from blixard.hypervisor.contract.native_tls import NativeTls
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.images.ports import FetchOrder, ImageMover, ImageStream, StreamOrder
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.model.transfer import Transfer
from blixard.reconcile.replication.ports import ReplicationTransport
from blixard.services.base.node_context import PeerCaller


class NoPeers:
    """PeerPorts that reach no node. A test can replace `answer` and `mover` while the node runs."""

    def __init__(self) -> None:
        self.address = "127.0.0.1:2"
        self.answer: PeerCaller = _unreachable
        self.mover: ImageMover = DisabledMover()
        self.image_transfers: ImageMover = _ForwardingMover(self)
        self.tunnels: Tunnels = _NoDataChannels()
        self.native_tls: NativeTls | None = None
        self.replication_transport: ReplicationTransport = _NoDataChannels()

    async def call_peer(self, node: str, request: Value) -> Value:
        return await self.answer(node, request)

    def own_paths(self) -> None:
        return None

    def changed_addresses(self) -> Mapping[int, str]:
        return {}

    def set_peer_address(self, member: int, address: str) -> None:
        pass

    async def open_migration_port(self) -> NoReturn:
        raise BlixardError(Code.UNAVAILABLE, "this node has no listeners")

    def transport_status(self) -> NoReturn:
        raise BlixardError(Code.UNSUPPORTED, "this node calls no others")


class NoClusterSwitch:
    """Moves for a node that no daemon would restart."""

    async def join(self, addresses: Sequence[str], token: str) -> NoReturn:
        raise BlixardError(Code.UNSUPPORTED, "this node cannot join another cluster")

    async def leave(self) -> None:
        raise BlixardError(Code.UNSUPPORTED, "this node cannot leave its cluster")


class NoCertificates:
    """Certificates for a node without listeners."""

    @property
    def current(self) -> NoReturn:
        raise BlixardError(Code.UNSUPPORTED, "this node has no certificate")

    async def renew(self) -> NoReturn:
        raise BlixardError(Code.UNSUPPORTED, "this node has no certificate")


class _ForwardingMover:
    def __init__(self, peers: NoPeers) -> None:
        self._peers = peers

    def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        return self._peers.mover.fetch(order)

    def transfers(self) -> tuple[Transfer, ...]:
        return self._peers.mover.transfers()

    async def cancel(self, sha256: str) -> None:
        await self._peers.mover.cancel(sha256)

    def stream(self, order: StreamOrder, listener: int) -> ImageStream:
        return self._peers.mover.stream(order, listener)


class _NoDataChannels:
    async def prestart(self) -> None:
        pass

    async def admit(self, peer: str, operation: str, sockets: object) -> NoReturn:
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {peer} yet")

    async def open(self, offer: TunnelOffer, sockets: object) -> NoReturn:
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {offer.node} yet")

    def connect(self, replica_node: str, uuid: str, epoch: int) -> NoReturn:
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {replica_node} yet")

    def serve(self, admit: object) -> None:
        pass


async def _unreachable(node: str, request: Value) -> Value:
    raise BlixardError(Code.UNAVAILABLE, f"node {node} cannot be reached from here")
