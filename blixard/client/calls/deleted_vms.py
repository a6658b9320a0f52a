"""Client methods for deleted VMs and their retention."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.deleted_vm import DeletedVm


class DeletedVmCalls(Calls):
    """AsyncClient's methods for deleted VMs."""

    async def vm_retention(self) -> r.VmRetentionReply:
        """Return how long deleted VMs can be undeleted."""
        return await self._unary(r.GetVmRetentionRequest(), r.VmRetentionReply)

    async def set_vm_retention(
        self, seconds: int, *, expect_revision: int = 0
    ) -> r.VmRetentionReply:
        """Set the retention of the VMs that are deleted from now on. 0 turns retention off.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        return await self._unary(
            r.SetVmRetentionRequest(seconds=seconds, expect_revision=expect_revision),
            r.VmRetentionReply,
        )

    async def deleted_vms(
        self, name: str = "", *, node: str = "", tenant: str = ""
    ) -> tuple[DeletedVm, ...]:
        """List the deleted VMs whose files the cluster still has."""
        request = r.ListDeletedVmsRequest(name=name, node=node, tenant=tenant)
        return (await self._unary(request, r.ListDeletedVmsReply)).deleted_vms

    async def undelete_vm(
        self,
        name: str,
        *,
        uuid: str = "",
        new_name: str = "",
        without_nics: bool = False,
        dry_run: bool = False,
    ) -> r.UndeleteVmReply:
        """Turn a deleted VM into a stopped VM.

        :param uuid: required if several deleted VMs have the name.
        :param without_nics: omit the network interfaces, and the security groups that are gone.
        """
        request = r.UndeleteVmRequest(
            name=name, uuid=uuid, new_name=new_name, without_nics=without_nics, dry_run=dry_run
        )
        return await self._unary(request, r.UndeleteVmReply)

    async def purge_deleted_vm(
        self, name: str, *, uuid: str = "", tenant: str = ""
    ) -> r.PurgeDeletedVmReply:
        """Permanently remove a deleted VM before its retention ends.

        :param tenant: consider only the deleted VMs of this tenant.
        """
        request = r.PurgeDeletedVmRequest(name=name, uuid=uuid, tenant=tenant)
        return await self._unary(request, r.PurgeDeletedVmReply)
