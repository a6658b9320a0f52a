"""Brings back the VMs of single nodes, for ``restore-vms --node`` and ``--lost-node``."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence

from blixard.cli.cluster.recovery_run import POLL_SECONDS, SEARCH_SECONDS, SiteRecovery
from blixard.model.errors import BlixardError, Code
from blixard.model.recovery_point import PointKind, RecoveryPoint, describe_point
from blixard.model.vm import Power, Vm, VmState
from blixard.model.volume import Volume
from blixard.scheduler.recovery import node_steps, vm_steps


class NodeRecovery(SiteRecovery):
    """A run that leaves the VMs of all other nodes alone, and so needs no pause."""

    _nodes: Collection[str] = ()
    _lost_nodes: Collection[str] = ()

    async def select(self, nodes: Collection[str], lost_nodes: Collection[str]) -> None:
        """Limit the run to the VMs of reachable `nodes`, and of nodes whose hosts are off."""
        self._nodes, self._lost_nodes = nodes, lost_nodes
        known = {node.name for node in (await self._client.status()).nodes}
        if unknown := sorted({*nodes, *lost_nodes} - known):
            raise BlixardError(Code.NOT_FOUND, f"there is no node {unknown[0]}", field="node")

    async def wait_for_nodes(self) -> set[str]:
        """Wait until the cluster sees the nodes as selected. Return the UUIDs of VMs to start."""
        while True:
            plan = await self._client.recovery_plan()
            members = {member.name for member in (await self._client.members()).members}
            nodes = (await self._client.status()).nodes
            reachable = {node.name for node in nodes if not node.silent_since_ms} & members
            obstacle = node_steps.obstacle(self._nodes, self._lost_nodes, reachable, plan)
            if not obstacle:
                break
            if asyncio.get_running_loop().time() >= self._examination_deadline:
                raise BlixardError(Code.FAILED_PRECONDITION, obstacle)
            await asyncio.sleep(POLL_SECONDS)
        awaited = [name for name in plan.awaited_nodes if name not in self._lost_nodes]
        self._site = vm_steps.Site(
            awaited_nodes=awaited, deleted_vms=plan.deleted_vms, is_limited=True
        )
        return {vm.uuid for vm in await self._list_vms() if vm.power is Power.RUNNING}

    async def forecast(self) -> list[node_steps.VmForecast]:
        """Return what each VM would return to. Changes nothing."""
        pools = await self._client.pools()
        volumes = {volume.name: volume for volume in await self._client.volumes()}

        async def forecast_vm(vm: Vm) -> node_steps.VmForecast:
            async with self._slots:
                found = await self._client.list_recovery_points(
                    vm.spec.name, timeout_seconds=SEARCH_SECONDS
                )
            attached = [volumes[disk.volume] for disk in vm.spec.disks if disk.volume in volumes]
            return node_steps.forecast(vm, attached, pools, found.points, self._lost_nodes)

        vms = (vm for vm in await self._list_vms() if vm.status.state is not VmState.DELETING)
        return await asyncio.gather(*(forecast_vm(vm) for vm in vms if not vm.drill))

    async def _list_vms(self) -> Sequence[Vm]:
        selected = {*self._nodes, *self._lost_nodes}
        return [vm for vm in await self._client.list_vms() if vm.node in selected]

    async def _restore(self, name: str) -> None:
        vm = await self._client.vm(name)
        if vm.node in self._lost_nodes:
            await self._take_over(vm)
            await self._finish(name)
        else:
            await self._checked_points(name, needs_all=False)  # The node looks for the disks.
            await super()._restore(name)

    async def _take_over(self, vm: Vm) -> None:
        name, pools = vm.spec.name, await self._client.pools()
        point = None
        if not node_steps.is_shared(vm.status.pool, pools):
            point = await self._best_point(name)
        if point is None or point.kind is PointKind.REPLICA:
            await self._client.recover_vm(name, from_node=vm.node, host_is_off=True)
            source = "its disks in a shared pool" if point is None else describe_point(point)
            self._record(name, f"failed over to {source}")
            return
        node_steps.require_no_shared_volume(vm, await self._volumes_of(vm), pools)
        await self._client.restore_vm(
            name,
            backup=point.id,
            store=point.store,
            node=point.node,
            replace=True,
            host_is_off=True,
            from_node=vm.node,
        )
        self._record(name, f"restored all disks from {describe_point(point)}")

    async def _volumes_of(self, vm: Vm) -> list[Volume]:
        return [await self._client.volume(disk.volume) for disk in vm.spec.disks]

    async def _best_point(self, name: str, *, backups_only: bool = False) -> RecoveryPoint:
        vm_steps.require_all_copies_known(self._site, name)
        found = await self._checked_points(name, needs_all=True)
        point = vm_steps.best_point(name, found, backups_only=backups_only)
        if not backups_only:
            node_steps.require_newest(name, point, found.points, self._lost_nodes)
        return point
