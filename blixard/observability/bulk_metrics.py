"""Defines the metrics of a node's bulk jobs."""

from __future__ import annotations

from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge


class BulkMetrics:
    """The use of the budget, by the kind of job."""

    def __init__(self, registry: CollectorRegistry) -> None:
        counter = partial(Counter, labelnames=("kind",), registry=registry)
        self._bytes = counter(
            "blixard_bulk_bytes_total",
            "Bytes that this node's bulk jobs have copied, by kind: backup, restore, clone, move "
            "or replication.",
        )
        self._wait_seconds = counter(
            "blixard_bulk_wait_seconds_total",
            "Time that this node's bulk jobs have waited for the rate limit, summed over their "
            "concurrent requests.",
        )
        self.limit = Gauge(
            "blixard_bulk_limit_bytes_per_second",
            "Rate limit of this node's bulk jobs, or 0 for no limit.",
            registry=registry,
        )

    def count_copied(self, kind: str, count: int, wait_seconds: float) -> None:
        """Count the bytes of one step of a job, and its wait."""
        self._bytes.labels(kind).inc(count)
        self._wait_seconds.labels(kind).inc(wait_seconds)
