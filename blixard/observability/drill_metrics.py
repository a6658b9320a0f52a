"""Defines the metrics of restore drills."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.drill import DrillResult
from blixard.model.replicated.records import VmRecord


class DrillMetrics:
    """The latest drill of each VM on this node. A VM has no series until its first drill."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, labelnames=("vm", "tenant"), registry=registry)
        self._passed = gauge(
            "blixard_backup_drill_passed",
            "1 if the latest restore drill of a VM on this node passed, and 0 if it failed.",
        )
        self._restore_seconds = gauge(
            "blixard_backup_drill_restore_seconds",
            "Time that the latest restore drill of a VM took to restore the disks.",
        )
        self._timestamp = gauge(
            "blixard_backup_drill_timestamp_seconds",
            "Unix time at which the latest restore drill of a VM began.",
        )

    def set(self, latest: Iterable[tuple[VmRecord, DrillResult]]) -> None:
        """Replace all series."""
        for gauge in (self._passed, self._restore_seconds, self._timestamp):
            gauge.clear()
        for vm, result in latest:
            self._passed.labels(vm.name, vm.owner).set(result.passed)
            self._restore_seconds.labels(vm.name, vm.owner).set(result.restore_ms / 1000)
            self._timestamp.labels(vm.name, vm.owner).set(result.at_ms / 1000)
