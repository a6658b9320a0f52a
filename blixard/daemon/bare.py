"""What stands in for the daemon around a node that runs without one, as in tests."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import NoReturn

from blixard.images.ports import FetchOrder
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import TransportStatusReply
from blixard.model.transfer import Transfer
from blixard.model.tunnel import TunnelOffer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.vm.migrating import Sockets
from blixard.vm.tunnels import Tunnel


async def nobody() -> None:
    """There is nobody to connect to."""


class Stays:
    """`services.core.Moves` of a node that nobody would start anew."""

    async def enter(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Raises UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node cannot join another cluster")

    async def leave(self) -> None:
        """Raises UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node cannot leave its cluster")


class Unseen:
    """`services.core.Certificates` of a node without listeners."""

    @property
    def held(self) -> NodeCredentials:
        """Raises UNSUPPORTED."""
        raise BlixardError(Code.UNSUPPORTED, "this node has no certificate")

    async def renew(self) -> NodeCredentials:
        """Raises UNSUPPORTED."""
        return self.held


class NoImages:
    """`images.ports.ImageMover` of a node that shares none."""

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Raises FAILED_PRECONDITION."""
        for none in self.transfers():
            yield none
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this node gets no images from others: p2p.enable_image_sharing is false",
        )

    def transfers(self) -> tuple[Transfer, ...]:
        """None."""
        return ()

    async def cancel(self, sha256: str) -> None:
        """There is nothing to end."""


class NoTunnels:
    """`vm.tunnels.Tunnels` of a node that reaches no others."""

    async def make_ready(self) -> None:
        """There is nothing to make ready."""

    async def admit(self, peer: str, operation: str, sockets: Sockets) -> TunnelOffer:
        """Raises UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {peer} yet")

    async def open(self, offer: TunnelOffer, sockets: Sockets) -> Tunnel:
        """Raises UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {offer.node} yet")


class NoStandbyWays:
    """`reconcile.standby_ports.StandbyWays` of a node that reaches no others."""

    def connect(self, holder: str, uuid: str, epoch: int) -> NoReturn:
        """Raises UNAVAILABLE."""
        raise BlixardError(Code.UNAVAILABLE, f"this node does not reach {holder} yet")

    def serve(self, admit: object) -> None:
        """Nobody will connect."""


def no_others() -> TransportStatusReply:
    """`services.core.Core.transports` of a node without listeners: raises UNSUPPORTED."""
    raise BlixardError(Code.UNSUPPORTED, "this node calls no others")


def not_located(member: int, address: str) -> None:
    """There are no others that could be anywhere."""


async def no_answer(node: str, request: Value) -> Value:
    """`services.core.Ask` of a node without listeners: raises UNAVAILABLE."""
    raise BlixardError(Code.UNAVAILABLE, f"node {node} cannot be reached from here")
