"""Client methods for lost disks."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class LostDiskCalls(Calls):
    """AsyncClient's methods for lost disks."""

    async def recreate_vm_disk(
        self, name: str, *, volume: str = "", dry_run: bool = False, firmware_state: bool = False
    ) -> r.RecreateVmDiskReply:
        """Replace a VM's lost root disk, or its lost `volume`, with a blank disk.

        A disk that is not lost is left unchanged. `firmware_state` selects the lost TPM state or
        UEFI variables instead of a disk.
        """
        request = r.RecreateVmDiskRequest(name, volume, dry_run, firmware_state)
        return await self._unary(request, r.RecreateVmDiskReply)
