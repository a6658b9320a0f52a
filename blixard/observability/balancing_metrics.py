"""Defines the metrics of load balancing."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.balancing import LoadEvaluation


class BalancingMetrics:
    """The load balancing metrics within `Metrics`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.moves_last_hour = Gauge(
            "blixard_cluster_balancing_moves_last_hour",
            "Migrations that load balancing has started in the last hour.",
            registry=registry,
        )
        self._recommendations = Gauge(
            "blixard_balancing_recommendations",
            "Migrations that load balancing recommends. 0 on every node except the leader.",
            registry=registry,
        )
        self._nodes = Gauge(
            "blixard_balancing_nodes",
            "Nodes that are overloaded, or whose load is unknown. 0 on every node except the "
            "leader.",
            ("load",),
            registry=registry,
        )

    def set_evaluation(self, evaluation: LoadEvaluation) -> None:
        """Set the gauges from the latest evaluation of the load."""
        self._recommendations.set(len(evaluation.recommendations))
        self._nodes.labels("overloaded").set(len(evaluation.overloaded_nodes))
        self._nodes.labels("unknown").set(len(evaluation.unknown_nodes))
