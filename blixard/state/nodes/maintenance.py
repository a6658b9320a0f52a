"""The rules of the maintenance lock. A conflict makes the proposer decide again, and explain."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.maintenance import MaintenanceLock
from blixard.model.replicated import commands as c
from blixard.model.replicated.maintenance import (
    AcquireMaintenanceLock,
    ReleaseMaintenanceLock,
    RenewMaintenanceLock,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

_CHANGED = "the maintenance lock has changed"


def lock_of(state: ClusterState, owner: str) -> MaintenanceLock | None:
    """Return the lock if `owner` holds it. An expired lock counts until it is taken over."""
    lock = state.maintenance_lock
    return lock if lock is not None and lock.owner == owner else None


def acquire(
    state: ClusterState, command: c.Command, body: AcquireMaintenanceLock
) -> tuple[ClusterState, str]:
    """Grant the lock, unless another owner has acquired or renewed it since the decision."""
    own = lock_of(state, body.owner)
    if own is None and state.maintenance_lock != body.replaces:
        raise Refused(Code.CONFLICT, _CHANGED)
    lock = MaintenanceLock(
        owner=body.owner,
        reason=body.reason,
        nodes=body.nodes,
        ttl_seconds=body.ttl_seconds,
        acquired_at_ms=state.clock_ms if own is None else own.acquired_at_ms,
        renewed_age_ms=state.age_ms,
    )
    return replace(state, maintenance_lock=lock), ""


def renew(
    state: ClusterState, command: c.Command, body: RenewMaintenanceLock
) -> tuple[ClusterState, str]:
    """Restart the time to live."""
    if (lock := lock_of(state, body.owner)) is None:
        raise Refused(Code.CONFLICT, _CHANGED)
    return replace(state, maintenance_lock=replace(lock, renewed_age_ms=state.age_ms)), ""


def release(
    state: ClusterState, command: c.Command, body: ReleaseMaintenanceLock
) -> tuple[ClusterState, str]:
    """Remove the lock."""
    if lock_of(state, body.owner) is None:
        raise Refused(Code.CONFLICT, _CHANGED)
    return replace(state, maintenance_lock=None), ""


def acquire_audit_fields(
    before: ClusterState, command: c.Command, body: AcquireMaintenanceLock
) -> tuple[str, ...]:
    """Return the audit fields: the owner, the nodes, and what the owner has overridden."""
    fields = [f"owner={body.owner}", *(f"node={node}" for node in body.nodes)]
    if body.allow_quorum_loss:
        fields.append("allow_quorum_loss")
    if body.replaces is not None:
        fields.append(f"replaces={body.replaces.owner}")
    return tuple(fields)


def release_audit_fields(
    before: ClusterState, command: c.Command, body: ReleaseMaintenanceLock
) -> tuple[str, ...]:
    """Return the audit fields: the former owner."""
    return (f"owner={body.owner}",)
