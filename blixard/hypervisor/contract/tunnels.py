"""Defines the tunnels that connect a migration's sockets on the source to the target."""

from __future__ import annotations

from typing import Protocol

from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.model.formats.tunnel_offer import TunnelOffer


class Tunnel(Protocol):
    """The source's end of an open tunnel.

    When the tunnel ends, all of its connections close at both ends and its sockets are removed.
    """

    async def wait_ended(self) -> str:
        """Wait until the tunnel has ended and return the reason. Callable any number of times."""

    async def close(self) -> None:
        """Close the tunnel. Idempotent."""


class Tunnels(Protocol):
    """The tunnels of one node."""

    async def prestart(self) -> None:
        """Start the tunnel process in advance, so that the next tunnel opens quickly. Optional.

        :raises BlixardError: UNAVAILABLE if tunnels are not available.
        """

    async def admit(self, peer: str, operation: str, sockets: MigrationSockets) -> TunnelOffer:
        """On the target: allow a node to open one tunnel for an operation.

        The node must open the tunnel within 30 seconds.

        The tunnel connects to the hypervisor's socket (`control`). It also connects to the sockets
        of the incoming guest (`disks`, `memory`) and of the backend (`files`), once those sockets
        are listening. An existing tunnel for the same operation is closed. The target's end of the
        tunnel closes when the source's end closes.

        :raises BlixardError: UNAVAILABLE if tunnels are not available. The message names the
            setting to change.
        """

    async def open(self, offer: TunnelOffer, sockets: MigrationSockets) -> Tunnel:
        """On the source: connect to the target and listen on the sockets.

        The sockets' directory is created, and is removed when the tunnel ends.

        :raises BlixardError: UNAVAILABLE if the target is unreachable or refuses the connection.
            For an unreachable target, the message names the port and the setting that selects it.
        """
