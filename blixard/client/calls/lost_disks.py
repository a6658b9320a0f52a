"""Client methods for lost disks, and for disks without a record."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.vm import VmSpec


class LostDiskCalls(Calls):
    """AsyncClient's methods for lost and orphaned disks."""

    async def recreate_vm_disk(
        self, name: str, *, volume: str = "", dry_run: bool = False, firmware_state: bool = False
    ) -> r.RecreateVmDiskReply:
        """Replace a VM's lost root disk, or its lost `volume`, with a blank disk.

        A disk that is not lost is left unchanged. `firmware_state` selects the lost TPM state or
        UEFI variables instead of a disk.
        """
        request = r.RecreateVmDiskRequest(name, volume, dry_run, firmware_state)
        return await self._unary(request, r.RecreateVmDiskReply)

    async def orphaned_disks(self, pool: str, *, node: str = "") -> tuple[r.OrphanedDisk, ...]:
        """List the disks in a shared pool that no VM or volume expects there."""
        request = r.ListOrphanedDisksRequest(name=pool, node=node)
        return (await self._unary(request, r.ListOrphanedDisksReply)).disks

    async def adopt_disk(
        self,
        pool: str,
        uuid: str,
        spec: VmSpec,
        *,
        node: str = "",
        tenant: str = "",
        dry_run: bool = False,
    ) -> r.AdoptDiskReply:
        """Record an orphaned disk as a stopped VM with `spec`, or as the volume `spec.name`."""
        request = r.AdoptDiskRequest(pool, uuid, spec, node=node, tenant=tenant, dry_run=dry_run)
        return await self._unary(request, r.AdoptDiskReply)
