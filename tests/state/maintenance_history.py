"""Appends the commands of the maintenance lock to a recorded history."""

from __future__ import annotations

from blixard.model.replicated.maintenance import (
    AcquireMaintenanceLock,
    ReleaseMaintenanceLock,
    RenewMaintenanceLock,
)
from tests.state.ha_history import Log


def append_maintenance_commands(entries: list[bytes]) -> None:
    """Extend a history with two owners. A renewal defeats the first attempt at a takeover."""
    log = Log(entries)
    log.accept(AcquireMaintenanceLock(owner="alice", nodes=("n1",), ttl_seconds=60))
    log.refuse(AcquireMaintenanceLock(owner="bob"))
    seen = log.state.maintenance_lock
    log.accept(RenewMaintenanceLock(owner="alice"))
    log.refuse(AcquireMaintenanceLock(owner="bob", replaces=seen))
    log.accept(AcquireMaintenanceLock(owner="bob", replaces=log.state.maintenance_lock))
    log.refuse(RenewMaintenanceLock(owner="alice"))
    log.refuse(ReleaseMaintenanceLock(owner="alice"))
    log.accept(ReleaseMaintenanceLock(owner="bob"))
    log.accept(AcquireMaintenanceLock(owner="carol", reason="firmware", allow_quorum_loss=True))
