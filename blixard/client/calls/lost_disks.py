"""Client methods for lost disks, and for disks without a record."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class LostDiskCalls(Calls):
    """AsyncClient's methods for lost and orphaned disks."""

    async def recreate_vm_disk(
        self, name: str, *, volume: str = "", dry_run: bool = False
    ) -> r.RecreateVmDiskReply:
        """Replace a VM's lost root disk, or its lost `volume`, with a blank disk.

        A disk that is not lost is left unchanged.
        """
        request = r.RecreateVmDiskRequest(name=name, volume=volume, dry_run=dry_run)
        return await self._unary(request, r.RecreateVmDiskReply)
