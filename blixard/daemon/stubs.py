"""Provides stubs for a node that runs without a daemon around it, as in tests."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import NoReturn

from blixard.hypervisor.contract.migration import Sockets
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.images.ports import FetchOrder
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import TransportStatusReply
from blixard.model.transfer import Transfer
from blixard.model.tunnel import TunnelOffer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials


async def nobody() -> None:
    """Do nothing: there are no peers to connect to."""


class Stays:
    """`blixard.services.base.context.Moves` stub for a node that no daemon would restart."""

    async def enter(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Raise UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node cannot join another cluster")

    async def leave(self) -> None:
        """Raise UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node cannot leave its cluster")


class Unseen:
    """`blixard.services.base.context.Certificates` stub for a node without listeners."""

    @property
    def held(self) -> NodeCredentials:
        """Raise UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node has no certificate")

    async def renew(self) -> NodeCredentials:
        """Raise UNSUPPORTED."""
        return self.held


class NoImages:
    """`blixard.images.ports.ImageMover` stub for a node that does not share images."""

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Raise FAILED_PRECONDITION."""
        for none in self.transfers():
            yield none
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this node gets no images from others: p2p.enable_image_sharing is false",
        )

    def transfers(self) -> tuple[Transfer, ...]:
        """Return no transfers."""
        return ()

    async def cancel(self, sha256: str) -> None:
        """Do nothing: there are no transfers to cancel."""


class NoTunnels:
    """`blixard.hypervisor.contract.tunnels.Tunnels` stub for a node without peers."""

    async def make_ready(self) -> None:
        """Do nothing: there is no tunnel process to start."""

    async def admit(self, peer: str, operation: str, sockets: Sockets) -> TunnelOffer:
        """Raise UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {peer} yet")

    async def open(self, offer: TunnelOffer, sockets: Sockets) -> Tunnel:
        """Raise UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {offer.node} yet")


class NoStandbyWays:
    """`blixard.reconcile.replication.ports.StandbyWays` stub for a node without peers."""

    def connect(self, holder: str, uuid: str, epoch: int) -> NoReturn:
        """Raise UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {holder} yet")

    def serve(self, admit: object) -> None:
        """Do nothing: no peer will connect."""


def no_others() -> TransportStatusReply:
    """Raise UNSUPPORTED; stub for `blixard.services.base.context.Core.transports`."""
    raise BlixardError(Code.UNSUPPORTED, "this node calls no others")


def not_located(member: int, address: str) -> None:
    """Do nothing: there are no peers whose address could be updated."""


async def no_answer(node: str, request: Value) -> Value:
    """Raise UNAVAILABLE; stub for `blixard.services.base.context.Ask`."""
    raise BlixardError(Code.UNAVAILABLE, f"node {node} cannot be reached from here")
