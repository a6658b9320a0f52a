"""Client methods for high availability."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class HaCalls(Calls):
    """AsyncClient's methods for high availability."""

    async def ha_status(self) -> r.HaStatusReply:
        """Return the leases of the nodes, and the state of each VM with high availability."""
        return await self._unary(r.GetHaStatusRequest(), r.HaStatusReply)

    async def ha_plan(self, without: str = "") -> r.HaPlanReply:
        """Return where each VM would start if a host failed now, and which writes it would lose.

        :param without: the node whose loss to simulate; '' for each node in turn.
        """
        return await self._unary(r.PlanHaRequest(without=without), r.HaPlanReply)

    async def set_ha_armed(self, armed: bool, *, dry_run: bool = False) -> r.HaStatusReply:
        """Turn automatic failover on (arm) or off (disarm) in the whole cluster.

        Disarming stops failovers immediately. However, each node must still apply the change to its
        VMs, and `ha_status` shows when it has. Until then, a node that loses contact with the
        cluster still freezes or kills its guests.
        """
        request = r.SetHaArmedRequest(disarm=not armed, dry_run=dry_run)
        return await self._unary(request, r.HaStatusReply)

    async def end_failover_wait(self, *, dry_run: bool = False) -> r.HaStatusReply:
        """Stop waiting for the hosts that are missing since their shutdown or a cluster outage.

        Their VMs fail over as soon as the hosts are fenced. A replicated VM then loses the writes
        that its replica lacks.
        """
        return await self._unary(r.EndFailoverWaitRequest(dry_run=dry_run), r.HaStatusReply)
