"""Settings and status types for the transports between nodes."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

RELAY_CERTIFICATE_WARNING_DAYS = 14
"""When warnings about a relay's certificate begin. certbot has renewed a certificate by then."""


class TransportKind(StrEnum):
    """A transport between nodes, as named in the configuration."""

    GRPC = "grpc"
    IROH = "iroh"  # QUIC


class TransportMode(StrEnum):
    """Which transports connect the nodes."""

    GRPC = "grpc"
    IROH = "iroh"
    DUAL = "dual"


class RaftTransport(StrEnum):
    """How the transport for Raft messages is chosen."""

    ALWAYS_GRPC = "always_grpc"
    ALWAYS_IROH = "always_iroh"
    ADAPTIVE = "adaptive"


class ServiceGroup(StrEnum):
    """A group of calls that use the same transport."""

    HEALTH = "health"
    STATUS = "status"
    MONITORING = "monitoring"
    VM_OPS = "vm_ops"
    VM_IMAGES = "vm_images"
    SCHEDULING = "scheduling"
    MIGRATION = "migration"
    RAFT = "raft"


class CircuitState(StrEnum):
    """The state of the circuit breaker for one transport to one node."""

    CLOSED = "closed"  # calls use the transport
    OPEN = "open"  # the transport failed, so calls avoid it for a while
    HALF_OPEN = "half_open"  # a probe is testing the transport; calls still avoid it


class TransportLink(Value, frozen=True):
    """The health of one transport to one other node, as observed since the daemon started.

    `error` explains why the circuit is not closed. `retry_in_ms` is the time until an open circuit
    is probed. `round_trip_us` is the smoothed round-trip time of probes; 0 if there were none.
    """

    node: str = ""
    transport: TransportKind = TransportKind.GRPC
    state: CircuitState = CircuitState.CLOSED
    error: str = ""
    retry_in_ms: int = 0
    round_trip_us: int = 0


class TransportUse(Value, frozen=True):
    """Call statistics for one transport and service group since the daemon started.

    `fallbacks` counts the calls that used this transport because the preferred transport failed.
    `errors` counts the calls that were lost in transit. `answer_us` is the mean time to the start
    of a reply; 0 if no call was timed.
    """

    transport: TransportKind = TransportKind.GRPC
    group: ServiceGroup = ServiceGroup.HEALTH
    calls: int = 0
    fallbacks: int = 0
    errors: int = 0
    answer_us: int = 0


class PathKind(StrEnum):
    """How QUIC datagrams reach a peer."""

    NONE = "none"  # no path works
    DIRECT = "direct"
    RELAY = "relay"


class PeerPath(Value, frozen=True):
    """The QUIC path to a peer. Reported only if this node or the peer has a relay server.

    `address` is the ``IP:PORT`` of a direct path, or the URL of the relay. `round_trip_us` is the
    path's smoothed round-trip time. `tcp_unreachable` is true if the node answers only over QUIC.
    The byte counts and `switches`, the number of path changes, are totals since the daemon started.
    """

    node: str = ""
    peer_id: str = ""
    path: PathKind = PathKind.NONE
    address: str = ""
    round_trip_us: int = 0
    tcp_unreachable: bool = False
    switches: int = 0
    direct_sent_bytes: int = 0
    direct_received_bytes: int = 0
    relay_sent_bytes: int = 0
    relay_received_bytes: int = 0


class RelayConnection(Value, frozen=True):
    """A node's connection to one relay.

    `configured` is true for a relay in the node's settings, and false for another member's relay.
    `error` is why the node is not connected, or the problem that the relay reports.
    `certificate_expires_at_ms` is the expiry time of the last trusted certificate that the relay
    presented; 0 if the node has not connected since the daemon started.
    """

    url: str = ""
    configured: bool = False
    connected: bool = False
    error: str = ""
    round_trip_us: int = 0
    certificate_expires_at_ms: int = 0
