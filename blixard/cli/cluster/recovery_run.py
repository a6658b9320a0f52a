"""Brings the VMs back for ``blixard cluster recovery restore-vms``.

`blixard.scheduler.recovery.vm_steps` decides, and this module makes the calls.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial

from blixard.cli.cluster.recovery_start_order import start_in_order
from blixard.client import AsyncClient
from blixard.model.errors import BlixardError, Code
from blixard.model.recovery_point import PointKind, RecoveryPoint, describe_point
from blixard.model.requests import ListRecoveryPointsReply
from blixard.model.restore_pause import RestorePause
from blixard.model.vm import Power, Vm, VmSpec, VmState, WaitCondition
from blixard.scheduler.recovery import vm_steps

POLL_SECONDS = 0.5
COPY_POLL_SECONDS = 2.0
SEARCH_SECONDS = 300


@dataclass
class VmResult:
    """What was done for a VM. `error` says why the VM is not back."""

    name: str
    actions: list[str] = field(default_factory=list)
    error: str = ""


class SiteRecovery:
    """One run over all VMs. The failure of a VM does not stop the others.

    :param live: restore the VMs that will be started live, where their pools allow that.
    :param timeout_seconds: limits each wait for a node, but not the copying of data.
    :param report: receives a line for each completed step.
    """

    def __init__(
        self,
        client: AsyncClient,
        *,
        hosts_are_off: bool,
        live: bool,
        at_once: int,
        timeout_seconds: float,
        report: Callable[[str], None],
    ) -> None:
        self._client, self._report = client, report
        self._timeout_seconds = timeout_seconds
        # One deadline for all VMs, because a lost pool would otherwise cost a timeout for each.
        self._examination_deadline = asyncio.get_running_loop().time() + timeout_seconds
        self._slots = asyncio.Semaphore(at_once)
        self._image_locks = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._results: dict[str, VmResult] = {}
        self._site = vm_steps.Site(hosts_are_off=hosts_are_off)
        self._to_add: Collection[str] = ()
        self._is_live = live
        self._live_vms: set[str] = set()
        self._all_started = asyncio.Event()

    async def wait_for_catch_up(self) -> RestorePause:
        """Return the pause once the reachable nodes have brought the records up to date."""
        while (plan := await self._client.recovery_plan()).is_catching_up:
            if asyncio.get_running_loop().time() >= self._examination_deadline:
                raise _error("nodes are still catching up: see 'blixard cluster recovery status'")
            await asyncio.sleep(POLL_SECONDS)
        self._site = self._site._replace(
            awaited_nodes=plan.awaited_nodes, deleted_vms=plan.deleted_vms
        )
        if (pause := await self._client.restore_pause()) is None:
            raise _error("the cluster is not paused: run 'blixard cluster recovery pause' first")
        return pause

    async def run(self, to_start: Collection[str], to_add: Sequence[str]) -> list[VmResult]:
        """Restore all VMs, and start those whose UUID is in `to_start`, in their start order.

        :param to_add: the names of VMs that have backups, and may have no record.
        """
        cluster = await self._client.members()
        listed, self._to_add = await self._list_vms(), set(to_add)
        self._site = self._site._replace(
            members={member.name for member in cluster.members},
            recorded={vm.uuid for vm in listed},
        )
        vms = [vm for vm in listed if not vm.drill and vm.status.state is not VmState.DELETING]
        vms.sort(key=lambda vm: vm.spec.autostart_order)
        steps = {vm.spec.name: self._restore for vm in vms}
        steps |= {name: self._add for name in to_add if name not in steps}
        self._results = {name: VmResult(name) for name in steps}
        self._live_vms = {vm.spec.name for vm in vms if self._is_live and vm.uuid in to_start}
        async with asyncio.TaskGroup() as tasks:
            restores = {
                name: tasks.create_task(self._attempt(step, name)) for name, step in steps.items()
            }
            await start_in_order(
                [vm for vm in vms if vm.uuid in to_start],
                lambda name: self._start(name, restores[name]),
            )
            self._all_started.set()
        await self._wait_for_copies()
        return list(self._results.values())

    async def _list_vms(self) -> Sequence[Vm]:
        return await self._client.list_vms()

    async def _attempt(self, step: Callable[[str], Awaitable[None]], name: str) -> None:
        if self._is_live and name not in self._live_vms:
            await self._all_started.wait()  # An ordinary restore can hold its slot for hours.
        try:
            async with self._slots:
                await step(name)
        except BlixardError as error:
            self._results[name].error = error.message

    def _record(self, name: str, action: str) -> None:
        self._results[name].actions.append(action)
        self._report(f"{name}: {action}")

    async def _start(self, name: str, restore: Awaitable[None]) -> int:
        """Start a VM once it has its disks. Return the seconds by which it delays later VMs."""
        await restore
        if self._results[name].error:
            return 0
        try:
            if vm_steps.is_on(await self._client.vm(name)):
                return 0
            vm_steps.require_all_copies_known(self._site, name)
            vm = await self._client.start_vm(name)
            await self._wait(name, WaitCondition.RUNNING)
        except BlixardError as error:
            self._results[name].error = error.message
            return 0
        self._record(name, f"started on {vm.node}")
        return vm.spec.autostart_delay_seconds

    async def _wait(self, name: str, condition: WaitCondition) -> None:
        await self._client.wait_vm(name, [condition], timeout_seconds=self._timeout_seconds)

    async def _wait_for_copies(self) -> None:
        """Wait for the live copies, also those of an earlier run, unless they are stuck."""
        loop, waiting = asyncio.get_running_loop(), set(self._results)
        advanced: dict[str, tuple[int, float]] = {}
        while copies := {
            vm.spec.name: vm.status.live_copy
            for vm in await self._client.list_vms()
            if vm.spec.name in waiting and vm.status.live_copy
        }:
            for name, copy in copies.items():
                if name not in advanced:
                    self._report(f"{name}: waiting for the copy from {copy.source}")
                done_bytes, since = advanced.get(name, (-1, 0.0))
                if copy.done_bytes > done_bytes or not copy.error:
                    advanced[name] = (copy.done_bytes, loop.time())
                elif loop.time() - since > self._timeout_seconds:
                    self._results[name].error = f"the copy is not advancing: {copy.error}"
                    waiting.remove(name)
            await asyncio.sleep(COPY_POLL_SECONDS)

    async def _add(self, name: str) -> None:
        point = await self._best_point(name)
        await self._client.restore_vm(
            name, backup=point.id, store=point.store, node=point.node, keep_identity=True
        )
        self._record(name, f"added from {describe_point(point)}")
        await self._finish(name)

    async def _restore(self, name: str) -> None:
        vm = await self._client.vm(name)
        if vm_steps.needs_failover(self._site, vm):
            await self._checked_points(name, needs_all=name in self._to_add)
            await self._client.recover_vm(name, from_node=vm.node, host_is_off=True)
            self._record(name, "failed over to a surviving replica")
        elif (vm := await self._examined(name)).status.rolled_back:
            raise _error("its disks have gone back in time: choose a remedy from 'blixard status'")
        elif steps := vm_steps.disk_steps(vm):
            if name not in self._to_add:
                vm_steps.require_not_deleted(self._site, vm)
            await self._replace_lost_disks(vm, steps, await self._best_point(name))
        else:  # The disks of a deleted VM survive until its retention ends.
            await self._checked_points(name, needs_all=name in self._to_add)
        await self._finish(name)

    async def _examined(self, name: str) -> Vm:
        """Return the VM once its node has looked for the disks."""
        loop = asyncio.get_running_loop()
        while True:
            vm = await self._client.vm(name)
            volumes = [await self._client.volume(disk.volume) for disk in vm.spec.disks]
            pools = await self._client.pools()
            if not (obstacle := vm_steps.obstacle(self._site, vm, volumes, pools)):
                return vm
            if loop.time() >= self._examination_deadline:
                raise _error(obstacle)
            await asyncio.sleep(POLL_SECONDS)

    async def _checked_points(self, name: str, *, needs_all: bool) -> ListRecoveryPointsReply:
        timeout = SEARCH_SECONDS if needs_all else 0
        found = await self._client.list_recovery_points(name, timeout_seconds=timeout)
        vm_steps.check_points(self._site, name, found, needs_all=needs_all)
        return found

    async def _best_point(self, name: str, *, backups_only: bool = False) -> RecoveryPoint:
        vm_steps.require_all_copies_known(self._site, name)
        found = await self._checked_points(name, needs_all=True)
        return vm_steps.best_point(name, found, backups_only=backups_only)

    async def _replace_lost_disks(
        self, vm: Vm, steps: vm_steps.DiskSteps, point: RecoveryPoint
    ) -> None:
        name, source = vm.spec.name, describe_point(point)
        if point.kind is PointKind.REPLICA:
            await self._client.recover_vm(name, point.node)
            self._record(name, f"failed over to {source}")
            return
        for volume in steps.volumes:
            try:
                await self._restore_disk(vm, point, volume, volume)
            except BlixardError as error:
                is_excluded = any(d.volume == volume and not d.is_backed_up for d in vm.spec.disks)
                if not (is_excluded and (error.code, error.field) == (Code.NOT_FOUND, "disk")):
                    raise
                await self._client.recreate_vm_disk(name, volume=volume)
                self._record(name, f"created volume {volume} blank, because backups leave it out")
            else:
                self._record(name, f"restored volume {volume} from {source}")
        if steps.replaces_vm:
            is_live = await self._replace_vm(name, point, keep_volumes=steps.keeps_volumes)
            disks = "the root disk" if steps.keeps_volumes else "all disks"
            self._record(name, f"{'restoring' if is_live else 'restored'} {disks} from {source}")

    async def _replace_vm(self, name: str, point: RecoveryPoint, *, keep_volumes: bool) -> bool:
        """Restore a VM in place, and leave it stopped. Return whether the restore is live."""
        restore = partial(
            self._client.restore_vm,
            name,
            backup=point.id,
            store=point.store,
            replace=True,
            keep_volumes=keep_volumes,
        )
        if name in self._live_vms:
            try:
                await restore(live=True, power=Power.STOPPED)
            except BlixardError as error:
                if error.code is not Code.FAILED_PRECONDITION:
                    raise
                self._report(f"{name}: cannot be restored live: {error.message}")
            else:
                return True
        await restore()
        return False

    async def _restore_disk(self, vm: Vm, point: RecoveryPoint, disk: str, volume: str) -> None:
        await self._client.restore_vm_disk(
            vm.spec.name, volume, disk=disk, backup=point.id, store=point.store, tenant=vm.tenant
        )

    async def _finish(self, name: str) -> None:
        """Deal with the VM's lost images, and wait until its node has defined it."""
        vm = await self._client.vm(name)
        for drive, disc in (("cdrom", vm.spec.cdrom), ("drivers", vm.spec.drivers)):
            if disc and await self._is_image_lost(disc):
                await self._eject(name, drive)
                self._record(name, f"ejected the lost image {disc}")
        if vm_steps.needs_base_image(vm, await self._client.pools()):
            async with self._image_locks[vm.image]:
                await self._restore_base_image(vm)
        if (await self._client.vm(name)).status.state is VmState.CREATING:
            await self._wait(name, WaitCondition.DEFINED)
        if (await self._client.vm(name)).status.lost_firmware_state:
            point = await self._best_point(name, backups_only=True)
            await self._client.restore_vm_firmware(name, backup=point.id, store=point.store)
            self._record(name, f"restored the firmware state from {describe_point(point)}")
            await self._wait(name, WaitCondition.DEFINED)
        if vm_steps.needs_new_stop_request(await self._client.vm(name)):
            await self._client.stop_vm(name)
            await self._wait(name, WaitCondition.STOPPED)
            self._record(name, "defined after an earlier failure")

    async def _eject(self, name: str, drive: str) -> None:
        """Empty a drive as soon as the VM's restore or failover admits the change.

        Waiting for the VM's definition would not work, because the definition needs the lost image.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._timeout_seconds
        while True:
            is_pending = (await self._client.vm(name)).status.state is VmState.CREATING
            try:
                await self._client.update_vm(VmSpec(name=name), update_mask=[drive])
            except BlixardError as error:
                is_temporary = is_pending and error.code is Code.FAILED_PRECONDITION
                if not is_temporary or loop.time() >= deadline:
                    raise
            else:
                return
            await asyncio.sleep(POLL_SECONDS)

    async def _is_image_lost(self, key: str) -> bool:
        return vm_steps.is_image_lost(self._site, key, await self._client.images())

    async def _restore_base_image(self, vm: Vm) -> None:
        """Get back the image on which a surviving root disk is an overlay.

        Restoring the root disk of a backup into a volume imports that image.
        """
        name, scratch = vm.spec.name, f"recovery-{vm.uuid}"
        if not await self._has_volume(scratch):  # An interrupted run can have left the volume.
            if not await self._is_image_lost(vm.image):
                return
            point = await self._best_point(name, backups_only=True)
            await self._restore_disk(vm, point, "", scratch)
        await self._client.delete_volume(scratch)
        self._record(name, f"restored image {vm.image}")

    async def _has_volume(self, name: str) -> bool:
        return any(volume.name == name for volume in await self._client.volumes())


def _error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message)
