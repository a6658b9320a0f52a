"""Starts the VMs of a site recovery in each tenant's start order."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from blixard.model.start_order import awaited_tenants
from blixard.model.vm import Vm


async def start_in_order(vms: Iterable[Vm], start: Callable[[str], Awaitable[int]]) -> None:
    """Call `start` for each VM's name. It returns the seconds by which the VM delays later VMs."""
    clock = asyncio.get_running_loop().time

    async def start_group(names: list[str], earlier: list[asyncio.Task[float]]) -> float:
        """Return the time at which the group's delay ends."""
        for group in earlier:
            await asyncio.sleep(await group - clock())
        return max(await asyncio.gather(*map(start, names))) + clock()

    groups: dict[int, dict[str, list[str]]] = {}
    for vm in vms:
        by_tenant = groups.setdefault(vm.spec.autostart_order, {})
        by_tenant.setdefault(vm.tenant, []).append(vm.spec.name)
    latest: dict[str, asyncio.Task[float]] = {}
    async with asyncio.TaskGroup() as tasks:
        for order in sorted(groups):
            started = {}
            for tenant, names in groups[order].items():
                earlier = [latest[other] for other in awaited_tenants(tenant) if other in latest]
                started[tenant] = tasks.create_task(start_group(names, earlier))
            latest |= started
