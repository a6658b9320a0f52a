"""Metrics of the direct and relayed paths to other nodes."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge


class PathMetrics:
    """The metrics of NAT traversal, which runs only on nodes with a relay and on their peers."""

    def __init__(self, registry: CollectorRegistry | None = None) -> None:
        self.bytes = Counter(
            "blixard_path_bytes_total",
            "QUIC traffic with other nodes by path (direct or relay), if either node has a relay.",
            ("path", "direction"),
            registry=registry,
        )
        self.switches = Counter(
            "blixard_path_switches_total",
            "Changes of the path to another node, by the new path: direct, relay or none (no path "
            "works).",
            ("path",),
            registry=registry,
        )
        self.peers = Gauge(
            "blixard_path_peers",
            "Other nodes by their current path: direct, relay or none (no path works).",
            ("path",),
            registry=registry,
        )
        self.tcp_unreachable = Gauge(
            "blixard_path_tcp_unreachable_peers",
            "Other nodes that answer this node over QUIC but not over TCP.",
            registry=registry,
        )
        self.relay_connected = Gauge(
            "blixard_path_relay_connected",
            "Whether this node is connected to a relay (1) or not (0).",
            ("relay",),
            registry=registry,
        )

    def count_bytes(self, path: str, direction: str, size: int) -> None:
        """Count sent or received bytes."""
        self.bytes.labels(path, direction).inc(size)
