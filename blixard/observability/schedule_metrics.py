"""Defines the metrics of backup schedules. A schedule's series are removed with the schedule."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.schedule import RunState, ScheduledVm


class ScheduleMetrics:
    """Metrics per schedule. Every node reports all VMs, including those on a node that is down."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, registry=registry)
        self._vms = gauge(
            "blixard_cluster_scheduled_vms",
            "VMs covered by a backup schedule, by state.",
            ("schedule", "state"),
        )
        self._overdue = gauge(
            "blixard_cluster_backups_overdue",
            "VMs with an overdue backup. A backup is overdue six hours after its scheduled time, "
            "or at the next scheduled time if that is sooner.",
            ("schedule",),
        )
        self.unscheduled_vms = gauge(
            "blixard_cluster_vms_without_backup_schedule",
            "VMs that no backup schedule selects, or only a paused one.",
        )
        self._late = gauge(
            "blixard_cluster_backup_late_seconds",
            "Longest time that a VM of a schedule has been waiting for a due backup.",
            ("schedule",),
        )

    def set(self, schedules: Mapping[str, Sequence[ScheduledVm]], now_ms: int) -> None:
        """Replace the metrics with the current backup status of each schedule's VMs."""
        for gauge in (self._vms, self._overdue, self._late):
            gauge.clear()
        for name, vms in schedules.items():
            states = Counter(vm.state for vm in vms)
            for state in RunState:
                self._vms.labels(name, state.value).set(states[state])
            self._overdue.labels(name).set(sum(vm.overdue for vm in vms))
            earliest_due_ms = min((vm.due_at_ms for vm in vms if vm.due_at_ms), default=now_ms)
            self._late.labels(name).set(max(0, now_ms - earliest_due_ms) / 1000)
