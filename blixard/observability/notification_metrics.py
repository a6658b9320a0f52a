"""Defines the metrics of notification targets."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge


class NotificationMetrics:
    """The state of each target, and this node's attempts to send messages."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._attempts = Counter(
            "blixard_notification_attempts",
            "Messages that this node has tried to send to a notification target, without test "
            "messages. The result is delivered or failed.",
            ("target", "result"),
            registry=registry,
        )
        self.pending_events = Gauge(
            "blixard_notification_pending_events",
            "Events that wait for delivery to a notification target.",
            ("target",),
            registry=registry,
        )
        self.failures = Gauge(
            "blixard_notification_consecutive_failures",
            "Consecutive failed deliveries to a notification target.",
            ("target",),
            registry=registry,
        )

    def count_attempt(self, target: str, is_delivered: bool) -> None:
        """Count an attempt to send a message."""
        self._attempts.labels(target, "delivered" if is_delivered else "failed").inc()
