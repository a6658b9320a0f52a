"""Client methods for failover to a replica, and for the old disks that it leaves behind."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.vm_recovery import OldDisk

_FAILOVER_SECONDS = 120.0
"""Minimum time limit for a failover.

The call can be slow, because the cluster first probes a host that has just failed, and proceeds
only after the host has stayed unreachable for a while.
"""


class VmRecoveryCalls(Calls):
    """AsyncClient's methods for failover."""

    async def recover_vm(
        self,
        name: str,
        node: str = "",
        *,
        from_node: str = "",
        host_is_off: bool = False,
        force: bool = False,
        dry_run: bool = False,
        old_disk: str = "",
        keep_disks: bool = False,
        tenant: str = "",
    ) -> r.RecoverVmReply:
        """Fail a VM over to its replica on `node`, or to its newest replica.

        Use `wait_vm` to wait until the VM is running.

        :param from_node: the node that has failed. If the VM is not on that node, for example
            because it has already failed over, the call changes nothing.
        :param host_is_off: confirms that the VM's host is powered off. If the host is still
            running, the VM will run twice (split brain).
        :param force: override the VM's placement constraints.
        :param dry_run: only report what would be done, and which data would be lost.
        :param old_disk: the ID of an old disk to use instead of a replica. A reachable node first
            shuts the guest down. The disks that the VM leaves become an old disk.
        :param keep_disks: fail nothing over, and accept the VM's rolled-back disks. The newer
            replicas become old disks.
        :param tenant: the VM's tenant, to give it the data in an old disk of a former tenant.
        """
        request = r.RecoverVmRequest(
            name=name,
            node=node,
            from_node=from_node,
            host_is_off=host_is_off,
            force=force,
            dry_run=dry_run,
            old_disk=old_disk,
            keep_disks=keep_disks,
            tenant=tenant,
        )
        time_limit = max(self._timeout, _FAILOVER_SECONDS)
        return await self._unary(request, r.RecoverVmReply, timeout_seconds=time_limit)

    async def rebuild_vm(self, name: str, image: str, *, dry_run: bool = False) -> r.RebuildVmReply:
        """Give a stopped VM a new root disk from `image`, and keep the former one as an old disk.

        The VM stays stopped. A dry run also accepts a running VM.
        """
        return await self._unary(r.RebuildVmRequest(name, image, dry_run), r.RebuildVmReply)

    async def old_disks(
        self, name: str = "", *, node: str = "", tenant: str = ""
    ) -> tuple[OldDisk, ...]:
        """List the disks that VMs left on their former nodes after a failover."""
        request = r.ListOldDisksRequest(name=name, node=node, tenant=tenant)
        return (await self._unary(request, r.ListOldDisksReply)).old_disks

    async def delete_old_disk(self, old_disk_id: str, *, data_lost: bool = False) -> OldDisk | None:
        """Delete an old disk permanently.

        Return the disk's record if the deletion is still pending on its node, and otherwise None.

        :param data_lost: delete the disk even if it is its VM's best reachable recovery point.
        """
        request = r.DeleteOldDiskRequest(id=old_disk_id, data_lost=data_lost)
        return (await self._unary(request, r.DeleteOldDiskReply)).old_disk
