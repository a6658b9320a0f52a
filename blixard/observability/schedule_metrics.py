"""The metrics of schedules of backups. Their names are labels, and go when they go."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.schedule import RunState, ScheduledVm


class ScheduleMetrics:
    """Every node says the same, so a node that is down is told of by the others."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, registry=registry)
        self._vms = gauge(
            "blixard_cluster_scheduled_vms",
            "VMs of a schedule of backups, by how it stands with them.",
            ("schedule", "state"),
        )
        self._overdue = gauge(
            "blixard_cluster_backups_overdue",
            "VMs whose turn has no backup, though the next has come or six hours have passed.",
            ("schedule",),
        )
        self._late = gauge(
            "blixard_cluster_backup_late_seconds",
            "The longest time that a VM of a schedule has been waiting since its turn.",
            ("schedule",),
        )

    def set(self, schedules: Mapping[str, Sequence[ScheduledVm]], now_ms: int) -> None:
        """Set how each schedule stands with its VMs."""
        for gauge in (self._vms, self._overdue, self._late):
            gauge.clear()
        for name, vms in schedules.items():
            states = Counter(vm.state for vm in vms)
            for state in RunState:
                self._vms.labels(name, state.value).set(states[state])
            self._overdue.labels(name).set(sum(vm.overdue for vm in vms))
            owed_ms = min((vm.due_at_ms for vm in vms if vm.due_at_ms), default=now_ms)
            self._late.labels(name).set(max(0, now_ms - owed_ms) / 1000)
