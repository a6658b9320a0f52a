"""Defines the offer that tells a migration's source how to open a tunnel to the target.

The tunnel is the TLS connection that carries a migration's data between the two nodes.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code

_PORT_MAX = 65535


class TunnelOffer(Value, frozen=True):
    """The address at which a migration's target accepts the tunnel, and the ticket that opens it.

    :param node: the name of the target.
    :param operation: the ID of the migration.
    :param host: the host to connect to. If empty, the target's cluster address is used.
    """

    node: str
    operation: str
    host: str
    port: int
    ticket: bytes

    def check(self) -> None:
        """Validate an offer that was received from another node.

        The port must be checked, because the system library would silently turn an out-of-range
        number into a different port.

        :raises BlixardError: UNAVAILABLE if the port is out of range.
        """
        if not 0 < self.port <= _PORT_MAX:
            raise BlixardError(
                Code.UNAVAILABLE, f"node {self.node} offered an invalid port: {self.port}"
            )
