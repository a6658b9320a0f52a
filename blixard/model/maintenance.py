"""The maintenance lock, which lets one owner at a time take hosts down."""

from __future__ import annotations

from blixard.model.base import Value

ROLLING_DRAIN_REASON = "rolling migration"
"""The drain reason by which the role rolling_migration recognizes its unfinished hosts."""


class MaintenanceLock(Value, frozen=True):
    """The lock, while an owner holds it.

    :param nodes: the sorted names of the members that the owner may take down.
    :param ttl_seconds: how long after its last renewal the lock expires; 0 for never.
    :param renewed_age_ms: the cluster's monotonic clock at the last renewal.
    """

    owner: str = ""
    reason: str = ""
    nodes: tuple[str, ...] = ()
    ttl_seconds: int = 0
    acquired_at_ms: int = 0
    renewed_age_ms: int = 0

    def is_expired(self, age_ms: int) -> bool:
        """Return whether the renewal is overdue at this value of the cluster's monotonic clock."""
        return 0 < self.ttl_seconds * 1000 < age_ms - self.renewed_age_ms

    def describe(self) -> str:
        """Return a sentence that names the owner, the nodes and the reason."""
        nodes = f" for {', '.join(self.nodes)}" if self.nodes else ""
        reason = f" ({self.reason})" if self.reason else ""
        return f"{self.owner} holds the maintenance lock{nodes}{reason}"
