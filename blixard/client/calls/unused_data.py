"""Client methods for the data that no VM uses."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.vm import VmSpec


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
        spec: VmSpec | None = None,
        update_mask: Sequence[str] = (),
        tenant: str = "",
        host_is_off: bool = False,
    ) -> r.AdoptUnusedDataReply:
        """Record an entry as a stopped VM, a volume or an image. `spec` overrides settings."""
        request = r.AdoptUnusedDataRequest(
            node=node,
            id=entry_id,
            new_name=new_name,
            without_nics=without_nics,
            old_cluster_is_off=old_cluster_is_off,
            dry_run=dry_run,
            spec=spec or VmSpec(),
            update_mask=tuple(update_mask),
            tenant=tenant,
            host_is_off=host_is_off,
        )
        return await self._unary(request, r.AdoptUnusedDataReply)

    async def delete_unused_data(
        self,
        entry_id: str,
        *,
        node: str = "",
        old_cluster_is_off: bool = False,
        dry_run: bool = False,
        to_trash: bool = False,
        ignore_protection: bool = False,
    ) -> r.DeleteUnusedDataReply:
        """Permanently delete the data of an entry, or move the data to the trash."""
        request = r.DeleteUnusedDataRequest(
            node, entry_id, old_cluster_is_off, dry_run, to_trash, ignore_protection
        )
        return await self._unary(request, r.DeleteUnusedDataReply)
