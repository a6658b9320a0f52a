"""Client methods for the pause after a state restore."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.restore_pause import RecoveryPlan, RestorePause


class RestorePauseCalls(Calls):
    """AsyncClient's methods for the pause after a state restore."""

    async def restore_pause(self) -> RestorePause | None:
        """Return the pause after a state restore, or None if the cluster is not paused."""
        return (await self._unary(r.GetRestorePauseRequest(), r.RestorePauseReply)).pause

    async def recovery_plan(self) -> RecoveryPlan:
        """Return how far the state has caught up with the data, and what a resume would delete."""
        reply = await self._unary(r.GetRestorePauseRequest(), r.RestorePauseReply)
        return reply.plan or RecoveryPlan()

    async def set_restore_pause(
        self, *, paused: bool, dry_run: bool = False
    ) -> r.RestorePauseReply:
        """Pause or resume schedules, off-site copies, pruning and cleanup."""
        request = r.SetRestorePauseRequest(resume=not paused, dry_run=dry_run)
        return await self._unary(request, r.RestorePauseReply)

    async def declare_lost(self, *, hosts_are_off: bool = False, pools: Sequence[str] = ()) -> bool:
        """Give up pools, and the nodes that have not joined again. Return whether any existed."""
        request = r.DeclareLostRequest(hosts_are_off=hosts_are_off, pools=tuple(pools))
        return (await self._unary(request, r.RestorePauseReply)).changed
