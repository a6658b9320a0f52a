"""Defines the metrics of high availability.

VM names are not used as labels. `blixard cluster ha status` shows which VMs are affected.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.ha import HaState, HostLoss


class HaMetrics:
    """The high-availability metrics within `Metrics`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._vms = Gauge(
            "blixard_cluster_ha_vms",
            "VMs with high availability, by state: protected (would fail over if the host failed), "
            "unprotected (would not), failing_over, or waiting (the host has failed, and the VM "
            "cannot fail over automatically).",
            ("state",),
            registry=registry,
        )
        self._critical_hosts = Gauge(
            "blixard_cluster_ha_critical_hosts",
            "Hosts whose failure would break the quorum, or leave a highly available VM unable to "
            "fail over.",
            registry=registry,
        )
        self._wait_seconds = Gauge(
            "blixard_cluster_ha_failover_wait_seconds",
            "Longest time that a VM of a missing host still has to wait for its failover.",
            registry=registry,
        )
        self.armed = Gauge(
            "blixard_cluster_ha_armed",
            "0 while automatic failover is turned off in the whole cluster, otherwise 1.",
            registry=registry,
        )
        self.expired_leases = Gauge(
            "blixard_cluster_ha_expired_leases",
            "Nodes that were fenced and have not returned.",
            registry=registry,
        )

    def set_losses(self, losses: Collection[HostLoss]) -> None:
        """Set the gauges from the simulated loss of each host."""
        states = Counter(vm.state for loss in losses for vm in loss.vms)
        for state in HaState:
            self._vms.labels(state.value).set(states[state])
        self._critical_hosts.set(sum(not loss.survives for loss in losses) if states else 0)
        waits = (vm.wait_seconds for loss in losses for vm in loss.vms)
        self._wait_seconds.set(max(waits, default=0))
