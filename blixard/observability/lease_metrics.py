"""Defines the metrics of a node's lease and of its guard (the self-fencing service)."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge

_RESULTS = ("direct", "forwarded", "failed")


class LeaseMetrics:
    """The metrics of self-fencing within `Metrics`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.guard_up = Gauge(
            "blixard_ha_guard_up", "1 if blixard-guard runs on this host.", registry=registry
        )
        self.watchdog_seconds = Gauge(
            "blixard_ha_watchdog_timeout_seconds",
            "Timeout of the watchdog that blixard-guard, the self-fencing service, keeps "
            "resetting; 0 if no watchdog is in use.",
            registry=registry,
        )
        self.remaining_seconds = Gauge(
            "blixard_ha_lease_remaining_seconds",
            "Time until this node's lease ends; 0 if the node has no valid lease.",
            registry=registry,
        )
        self.guarded = Gauge(
            "blixard_ha_guarded_guests",
            "Guests that blixard-guard freezes or kills when this node's lease ends.",
            registry=registry,
        )
        self.frozen = Gauge(
            "blixard_ha_frozen_guests",
            "Guests that are frozen because this node has no valid lease.",
            registry=registry,
        )
        self._renewals = Counter(
            "blixard_ha_lease_renewals_total",
            "Attempts to renew this node's lease, by result: direct (proposed by this node), "
            "forwarded (proposed by another member for this node) or failed.",
            ("result",),
            registry=registry,
        )
        for result in _RESULTS:
            self._renewals.labels(result)

    def count_renewal(self, result: str) -> None:
        """Count one attempt to renew the lease."""
        self._renewals.labels(result).inc()
