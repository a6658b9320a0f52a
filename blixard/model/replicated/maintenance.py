"""The commands that change the maintenance lock."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.maintenance import MaintenanceLock


class AcquireMaintenanceLock(Value, frozen=True, tag="acquire_maintenance_lock"):
    """Gives the lock to `owner`, or changes the lock of `owner`.

    :param allow_quorum_loss: records for the audit log that the quorum was not checked.
    :param replaces: another owner's expired lock, exactly as the proposer saw it.
    """

    owner: str
    reason: str = ""
    nodes: tuple[str, ...] = ()
    ttl_seconds: int = 0
    allow_quorum_loss: bool = False
    replaces: MaintenanceLock | None = None


class RenewMaintenanceLock(Value, frozen=True, tag="renew_maintenance_lock"):
    """Restarts the time to live of the owner's lock."""

    owner: str


class ReleaseMaintenanceLock(Value, frozen=True, tag="release_maintenance_lock"):
    """Removes the owner's lock."""

    owner: str
