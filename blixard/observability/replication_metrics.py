"""Defines the metrics of VM disk replication.

VM names are not used as labels. `blixard vm list` shows which VMs have late replicas.
"""

from __future__ import annotations

from collections.abc import Collection

from prometheus_client import CollectorRegistry, Counter, Gauge


class ReplicationMetrics:
    """The replication metrics within `Metrics`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._vms = Gauge(
            "blixard_cluster_protected_vms",
            "VMs with replication enabled, by the state of their replicas: in_time (all requested "
            "replicas are up to date) or late (a replica is missing, unreachable or lags too far).",
            ("copies",),
            registry=registry,
        )
        self._lag = Gauge(
            "blixard_cluster_standby_age_seconds",
            "Largest replication lag of any VM: the age of its newest complete replica.",
            registry=registry,
        )
        self.stored_bytes = Gauge(
            "blixard_standby_held_bytes",
            "Disk space on this node used by complete replicas of other nodes' VMs, in bytes.",
            registry=registry,
        )
        self._sent_bytes = Counter(
            "blixard_standby_sent_bytes_total",
            "Bytes sent to replicas of this node's VMs; also counted in "
            "blixard_migration_bytes_total.",
            registry=registry,
        )
        self._attempts = Counter(
            "blixard_standby_renewals_total",
            "Attempts to update a replica of one of this node's VMs, by result: whole (the update "
            "completed) or unfinished (the update failed or was interrupted).",
            ("result",),
            registry=registry,
        )
        self.damaged = Gauge(
            "blixard_cluster_damaged_vms",
            "VMs with known damage, by the damaged part: disk (the VM's own disks) or replica.",
            ("part",),
            registry=registry,
        )
        self.scrubbed_bytes = Counter(
            "blixard_standby_scrub_bytes_total",
            "Bytes of replicas on this node that were read to verify them.",
            registry=registry,
        )
        self.damage_found = Counter(
            "blixard_standby_damage_found_total",
            "Replicas on this node that failed verification.",
            registry=registry,
        )

    def set_vms(self, late: Collection[bool], lag_seconds: Collection[int]) -> None:
        """Set the gauges for the replicated VMs.

        For each VM, `late` says whether its replicas are late, and `lag_seconds` holds its
        replication lag.
        """
        self._vms.labels("late").set(sum(late))
        self._vms.labels("in_time").set(len(late) - sum(late))
        self._lag.set(max(lag_seconds, default=0))

    def count_attempt(self, sent_bytes: int, completed: bool) -> None:
        """Count a replication attempt, the bytes it sent and whether it completed."""
        self._sent_bytes.inc(sent_bytes)
        self._attempts.labels("whole" if completed else "unfinished").inc()
