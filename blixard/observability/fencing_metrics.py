"""Defines the metrics of BMCs and of the witness (a voter that runs no VMs)."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge


class FencingMetrics:
    """The BMC and witness metrics within `Metrics`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.bmc_verified = Gauge(
            "blixard_cluster_bmc_verified",
            "1 if the BMC of a node passed its newest check, otherwise 0.",
            ("member",),
            registry=registry,
        )
        self.bmc_queries = Counter(
            "blixard_bmc_queries_total",
            "Power state queries that this node sent to the BMC of a host that stopped renewing "
            "its lease, by result: on (the host was left running), off (the host was already off), "
            "powered_off (this node cut the power) or failed.",
            ("result",),
            registry=registry,
        )
        self.witness_reachable = Gauge(
            "blixard_cluster_witness_reachable",
            "1 if the witness (a voter that runs no VMs) responds to the leader, otherwise 0. Only "
            "the leader reports this.",
            ("member",),
            registry=registry,
        )
