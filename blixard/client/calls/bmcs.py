"""Client methods that manage the BMCs of nodes."""

from __future__ import annotations

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.replicated.bmc import BmcSettings


class BmcCalls(Calls):
    """AsyncClient's methods for the BMCs that confirm that a failed host is off."""

    async def set_node_bmc(
        self, name: str, settings: BmcSettings, *, password: str = "", dry_run: bool = False
    ) -> r.NodeBmcReply:
        """Set a node's BMC. It is unverified until it passes a check, which starts immediately.

        :param password: may be omitted if no setting other than `settings.power_off` changes.
        """
        request = r.SetNodeBmcRequest(
            name=name, settings=settings, password=password, dry_run=dry_run
        )
        return await self._unary(request, r.NodeBmcReply)

    async def check_node_bmc(self, name: str, *, timeout_seconds: float = 90.0) -> r.Bmc:
        """Check that a node's BMC responds and belongs to the node's host. Return the result.

        :param timeout_seconds: how long to wait for the result; 0 only requests the check.
        """
        request = r.CheckNodeBmcRequest(name=name, timeout_seconds=timeout_seconds)
        reply = await self._unary(request, r.NodeBmcReply, timeout_seconds=timeout_seconds + 30)
        return present(reply.bmc, "BMC")

    async def node_bmcs(self) -> tuple[r.Bmc, ...]:
        """Return the BMCs of all nodes that have one."""
        return (await self._unary(r.ListNodeBmcsRequest(), r.ListNodeBmcsReply)).bmcs

    async def delete_node_bmc(self, name: str) -> bool:
        """Remove a node's BMC, and return whether the node had one."""
        return (await self._unary(r.DeleteNodeBmcRequest(name=name), r.NodeBmcReply)).changed
