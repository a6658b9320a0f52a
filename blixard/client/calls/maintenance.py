"""Client methods for the maintenance lock."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class MaintenanceCalls(Calls):
    """AsyncClient's methods for the maintenance lock."""

    async def maintenance_lock(self) -> r.MaintenanceLockReply:
        """Return the maintenance lock, and whether it has expired."""
        return await self._unary(r.GetMaintenanceLockRequest(), r.MaintenanceLockReply)

    async def acquire_maintenance_lock(
        self,
        owner: str,
        *,
        nodes: Sequence[str] = (),
        reason: str = "",
        ttl_seconds: int = 0,
        allow_quorum_loss: bool = False,
        take_over: bool = False,
        dry_run: bool = False,
    ) -> r.MaintenanceLockReply:
        """Get permission to take `nodes` down. Call this again just before each disruptive step."""
        request = r.AcquireMaintenanceLockRequest(
            owner=owner,
            reason=reason,
            nodes=tuple(nodes),
            ttl_seconds=ttl_seconds,
            allow_quorum_loss=allow_quorum_loss,
            take_over=take_over,
            dry_run=dry_run,
        )
        return await self._unary(request, r.MaintenanceLockReply)

    async def renew_maintenance_lock(self, owner: str) -> r.MaintenanceLockReply:
        """Restart the lock's time to live. Fails if `owner` no longer holds the lock."""
        return await self._unary(r.RenewMaintenanceLockRequest(owner=owner), r.MaintenanceLockReply)

    async def release_maintenance_lock(
        self, owner: str, *, dry_run: bool = False
    ) -> r.MaintenanceLockReply:
        """Release the lock if `owner` holds it."""
        request = r.ReleaseMaintenanceLockRequest(owner=owner, dry_run=dry_run)
        return await self._unary(request, r.MaintenanceLockReply)
