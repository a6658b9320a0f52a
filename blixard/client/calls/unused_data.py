"""Client methods for the data that no VM uses."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class UnusedDataCalls(Calls):
    """AsyncClient's methods for unused data. Without `node`, each uses the node that it calls."""

    async def unused_data(self, *, node: str = "", pool: str = "") -> r.ListUnusedDataReply:
        """List a node's deleted VMs, old disks, trash entries and disks without a record."""
        return await self._unary(r.ListUnusedDataRequest(node, pool), r.ListUnusedDataReply)

    async def adopt_unused_data(
        self,
        entry_id: str,
        *,
        node: str = "",
        new_name: str = "",
        without_nics: bool = False,
        old_cluster_is_off: bool = False,
        dry_run: bool = False,
    ) -> r.AdoptUnusedDataReply:
        """Record an entry as a stopped VM or as a volume, with the records in its description."""
        request = r.AdoptUnusedDataRequest(
            node, entry_id, new_name, without_nics, old_cluster_is_off, dry_run
        )
        return await self._unary(request, r.AdoptUnusedDataReply)

    async def delete_unused_data(
        self,
        entry_id: str,
        *,
        node: str = "",
        old_cluster_is_off: bool = False,
        dry_run: bool = False,
    ) -> r.DeleteUnusedDataReply:
        """Permanently delete an orphan, or data of another cluster."""
        request = r.DeleteUnusedDataRequest(node, entry_id, old_cluster_is_off, dry_run)
        return await self._unary(request, r.DeleteUnusedDataReply)
