"""Defines the metric that lists the cluster's problems."""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.problem import Problem


class ProblemMetrics:
    """One series for each current problem."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._problems = Gauge(
            "blixard_cluster_problem",
            "1 for each problem that blixard status lists. Only the leader reports problems, or "
            "each voter while there is no leader.",
            ("kind", "subject", "severity", "tenant"),
            registry=registry,
        )

    def set(self, problems: Iterable[Problem]) -> None:
        """Replace all series."""
        self._problems.clear()
        for problem in problems:
            labels = problem.kind, problem.subject, problem.severity, problem.tenant
            self._problems.labels(*labels).set(1)
