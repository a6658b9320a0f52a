"""Requests and replies for the maintenance lock."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.maintenance import MaintenanceLock


class GetMaintenanceLockRequest(Value, frozen=True):
    pass


class AcquireMaintenanceLockRequest(Value, frozen=True):
    """Acquires the lock, or replaces the owner's lock. Each call checks the quorum.

    :param nodes: the members that will be down at the same time.
    :param ttl_seconds: how long after its last renewal the lock expires; 0 for never.
    :param take_over: replace another owner's lock if it has expired and its nodes respond.
    """

    owner: str = ""
    reason: str = ""
    nodes: tuple[str, ...] = ()
    ttl_seconds: int = 0
    allow_quorum_loss: bool = False
    take_over: bool = False
    dry_run: bool = False


class RenewMaintenanceLockRequest(Value, frozen=True):
    owner: str = ""


class ReleaseMaintenanceLockRequest(Value, frozen=True):
    """Releases the lock if `owner` holds it, and otherwise changes nothing."""

    owner: str = ""
    dry_run: bool = False


class MaintenanceLockReply(Value, frozen=True):
    """`lock` is None if nobody holds the lock. A renewal does not count as a change."""

    lock: MaintenanceLock | None = None
    expired: bool = False
    changed: bool = False
