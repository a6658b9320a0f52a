"""Client methods for the pause after a state restore."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.restore_pause import RestorePause


class RestorePauseCalls(Calls):
    """AsyncClient's methods for the pause after a state restore."""

    async def restore_pause(self) -> RestorePause | None:
        """Return the pause after a state restore, or None if the cluster is not paused."""
        return (await self._unary(r.GetRestorePauseRequest(), r.RestorePauseReply)).pause

    async def set_restore_pause(
        self, *, paused: bool, dry_run: bool = False
    ) -> r.RestorePauseReply:
        """Pause or resume schedules, off-site copies, pruning and cleanup."""
        request = r.SetRestorePauseRequest(resume=not paused, dry_run=dry_run)
        return await self._unary(request, r.RestorePauseReply)
