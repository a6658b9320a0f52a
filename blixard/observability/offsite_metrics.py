"""Defines the metrics of off-site copies. A copy's series are removed with the copy."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.offsite import OffsiteCopy


class OffsiteMetrics:
    """Metrics per off-site copy. Every node reports all copies."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, labelnames=("bucket",), registry=registry)
        self._succeeded = gauge(
            "blixard_cluster_offsite_success_timestamp_seconds",
            "Unix time at which the last successful run of an off-site copy began; 0 if none has.",
        )
        self._failures = gauge(
            "blixard_cluster_offsite_failures",
            "Failed runs of an off-site copy since its last successful run.",
        )
        self._overdue = gauge(
            "blixard_cluster_offsite_overdue",
            "1 if no run of an off-site copy has succeeded although one has been due for six "
            "hours.",
        )
        self._backups = gauge(
            "blixard_cluster_offsite_backups",
            "Backups in a bucket after the last successful run.",
        )
        self._locked_until = gauge(
            "blixard_cluster_offsite_locked_until_timestamp_seconds",
            "Unix time until which object lock protects the kept backups of a bucket; 0 without "
            "object lock.",
        )

    def set(self, copies: Iterable[OffsiteCopy]) -> None:
        """Replace the metrics with the current status of each copy."""
        gauges = (self._succeeded, self._failures, self._overdue, self._backups, self._locked_until)
        for gauge in gauges:
            gauge.clear()
        for copy in copies:
            name, run = copy.spec.name, copy.run
            self._succeeded.labels(name).set(run.succeeded_ms / 1000)
            self._failures.labels(name).set(run.failures)
            self._overdue.labels(name).set(copy.overdue)
            self._backups.labels(name).set(run.result.backups)
            self._locked_until.labels(name).set(run.result.locked_until_ms / 1000)
