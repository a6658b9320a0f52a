"""Status types for image transfers between nodes."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value


class Carrier(StrEnum):
    """The transport over which a node fetches image data from a peer."""

    LANE = "lane"  # a data channel: a dedicated TLS connection for bulk data
    GRPC = "grpc"
    QUIC = "quic"


class TransferPhase(StrEnum):
    """The phase of a transfer."""

    WAITING = "waiting"  # queued, or no source node is available
    COPYING = "copying"  # copying chunks locally from other images on this node
    FETCHING = "fetching"
    VERIFYING = "verifying"  # rereading the complete file
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"


class Priority(StrEnum):
    """The purpose of a transfer, from highest to lowest priority."""

    MIGRATION = "migration"
    BOOT = "boot"
    REPLICA = "replica"
    PREFETCH = "prefetch"

    def goes_before(self, other: Priority) -> bool:
        """Return whether this priority is higher than `other`."""
        order = list(Priority)
        return order.index(self) < order.index(other)


class Source(Value, frozen=True):
    """One peer's contribution to a transfer.

    `problem` explains why the peer is no longer used, or is ''.
    """

    node: str
    carrier: Carrier = Carrier.LANE
    bytes: int = 0
    bytes_per_second: int = 0
    problem: str = ""


class Transfer(Value, frozen=True):
    """The transfer of one image to one node.

    `done_bytes` of `total_bytes` are present and verified; both include holes. Of the present
    bytes, `reused_bytes` came from other images on the node. `wire_bytes` came over the network.
    """

    sha256: str
    node: str
    phase: TransferPhase = TransferPhase.WAITING
    priority: Priority = Priority.PREFETCH
    total_bytes: int = 0
    done_bytes: int = 0
    reused_bytes: int = 0
    wire_bytes: int = 0
    bytes_per_second: int = 0
    eta_seconds: int | None = None
    started_at_ms: int = 0
    sources: tuple[Source, ...] = ()
    problem: str = ""
