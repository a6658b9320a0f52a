"""VMs that start from their copies, and the disks that they leave on their old hosts."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.vm_recovery import OldDisk

_RECOVERY_SECONDS = 120.0
"""A host that has only just failed is asked first, and then has to be silent for a while."""


class VmRecoveryCalls(Calls):
    """A group of AsyncClient's calls."""

    async def recover_vm(
        self,
        name: str,
        node: str = "",
        *,
        from_node: str = "",
        host_is_off: bool = False,
        force: bool = False,
        dry_run: bool = False,
    ) -> r.RecoverVmReply:
        """Start a VM from its copy on `node`, or from the newest; `wait_vm` tells when it runs.

        :param from_node: the node that has failed; a VM that is on another one is left alone.
        :param host_is_off: the VM's host is known to be off. If it is not, two copies run.
        :param force: override the VM's placement.
        :param dry_run: only say what would be done, and what would be lost.
        """
        request = r.RecoverVmRequest(
            name=name,
            node=node,
            from_node=from_node,
            host_is_off=host_is_off,
            force=force,
            dry_run=dry_run,
        )
        within = max(self._timeout, _RECOVERY_SECONDS)
        return await self._ask(request, r.RecoverVmReply, within=within)

    async def old_disks(
        self, name: str = "", *, node: str = "", tenant: str = ""
    ) -> tuple[OldDisk, ...]:
        """The disks that recovered VMs have left on their old hosts."""
        request = r.ListOldDisksRequest(name=name, node=node, tenant=tenant)
        return (await self._ask(request, r.ListOldDisksReply)).old_disks

    async def delete_old_disk(self, old_disk_id: str) -> OldDisk | None:
        """Delete one for good. It is returned where its node has yet to remove it."""
        request = r.DeleteOldDiskRequest(id=old_disk_id)
        return (await self._ask(request, r.DeleteOldDiskReply)).old_disk
