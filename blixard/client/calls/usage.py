"""Client methods for the CPU, memory, disk and network usage of hosts and VMs."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r


class UsageCalls(Calls):
    """AsyncClient's methods for usage."""

    async def vm_usage(
        self, name: str, usage_range: r.UsageRange = r.UsageRange.HOUR
    ) -> r.GetUsageReply:
        """Return a VM's usage history, from all nodes on which the VM has run."""
        request = r.GetUsageRequest(vm_name=name, range=usage_range)
        return await self._unary(request, r.GetUsageReply)

    async def node_usage(
        self, name: str, usage_range: r.UsageRange = r.UsageRange.HOUR
    ) -> r.GetUsageReply:
        """Return the usage history of a node's host.

        Requires a token that is not restricted to tenants.
        """
        return await self._unary(r.GetUsageRequest(node=name, range=usage_range), r.GetUsageReply)

    async def list_usage(
        self,
        *,
        vm_names: Sequence[str] = (),
        node: str = "",
        tenant: str = "",
        order: r.UsageOrder = r.UsageOrder.NAME,
        limit: int = 0,
        hosts_only: bool = False,
    ) -> r.ListUsageReply:
        """Return the newest usage of the hosts, and of the running VMs that match every filter.

        :param limit: the largest number of VMs to return, in `order`; 0 returns all.
        """
        request = r.ListUsageRequest(
            vm_names=tuple(vm_names),
            node=node,
            tenant=tenant,
            order=order,
            limit=limit,
            hosts_only=hosts_only,
        )
        return await self._unary(request, r.ListUsageReply)

    async def disk_space(
        self,
        *,
        kinds: Sequence[r.DiskSpaceKind] = (),
        vm_names: Sequence[str] = (),
        volume: str = "",
        node: str = "",
        pool: str = "",
        tenant: str = "",
        limit: int = 0,
    ) -> r.ListDiskSpaceReply:
        """Return the space of the disks, snapshots and replicas that match every filter.

        :param limit: the largest number of entries to return, largest first; 0 returns all.
        """
        request = r.ListDiskSpaceRequest(
            kinds=tuple(kinds),
            vm_names=tuple(vm_names),
            volume=volume,
            node=node,
            pool=pool,
            tenant=tenant,
            limit=limit,
        )
        return await self._unary(request, r.ListDiskSpaceReply)
