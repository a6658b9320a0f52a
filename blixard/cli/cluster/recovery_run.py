"""Brings the VMs back for ``blixard cluster recovery restore-vms``.

Each step is derived from the VM's current status, so an interrupted run needs no record of its
progress. Only a disk that its node has reported as lost is replaced.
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
from blixard.model.replicated.levels import REPORT_CAUSES_LEVEL
from blixard.model.restore_pause import is_legacy_unexamined
from blixard.model.vm import Power, Vm, VmSpec, VmState, WaitCondition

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
        self._client, self._hosts_are_off, self._report = client, hosts_are_off, report
        self._timeout_seconds = timeout_seconds
        # One deadline for all VMs, because a lost pool would otherwise cost a timeout for each.
        self._examination_deadline = asyncio.get_running_loop().time() + timeout_seconds
        self._slots = asyncio.Semaphore(at_once)
        self._image_locks = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._results: dict[str, VmResult] = {}
        self._members: set[str] = set()
        self._level = 0
        self._to_add: Collection[str] = ()
        self._recorded_uuids: set[str] = set()
        self._is_live = live
        self._live_vms: set[str] = set()
        self._all_started = asyncio.Event()

    async def run(self, to_start: Collection[str], to_add: Sequence[str]) -> list[VmResult]:
        """Restore all VMs, and start those whose UUID is in `to_start`, in their start order.

        :param to_add: the names of VMs that have backups, and may have no record.
        """
        cluster = await self._client.members()
        self._members, self._level = {member.name for member in cluster.members}, cluster.level
        listed = await self._client.list_vms()
        self._to_add, self._recorded_uuids = set(to_add), {vm.uuid for vm in listed}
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
            if (await self._client.vm(name)).status.state in {VmState.RUNNING, VmState.PAUSED}:
                return 0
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
        if vm.node not in self._members:
            if not self._hosts_are_off:
                raise _error(f"node {vm.node} has not joined: join it, or use --hosts-are-off")
            await self._checked_points(name, needs_all=name in self._to_add)
            await self._client.recover_vm(name, from_node=vm.node, host_is_off=True)
            self._record(name, "failed over to a surviving replica")
        elif _has_lost_disks(vm := await self._examined(name)):
            await self._replace_lost_disks(vm, await self._best_point(name))
        else:  # The disks of a deleted VM survive until its retention ends.
            await self._checked_points(name, needs_all=name in self._to_add)
        await self._finish(name)

    async def _examined(self, name: str) -> Vm:
        """Return the VM once its node has looked for the disks."""
        loop = asyncio.get_running_loop()
        while True:
            vm = await self._client.vm(name)
            if not (obstacle := await self._obstacle(vm)):
                return vm
            if loop.time() >= self._examination_deadline:
                raise _error(obstacle)
            await asyncio.sleep(POLL_SECONDS)

    async def _obstacle(self, vm: Vm) -> str:
        volumes = [await self._client.volume(disk.volume) for disk in vm.spec.disks]
        used = {vm.spec.pool, *(volume.pool for volume in volumes)}
        for pool in await self._client.pools():
            name = pool.spec.name
            problem = next((node.problem for node in pool.nodes if node.node == vm.node), "")
            if name in used and problem:
                return (
                    f"pool {name} is not available on node {vm.node}: {problem}. If the pool is "
                    f"lost, use --lost-pool {name}"
                )
        is_stale = vm.status.unexamined or (
            self._level < REPORT_CAUSES_LEVEL and is_legacy_unexamined(vm.status.message, vm.node)
        )
        return vm.status.message if is_stale else ""

    async def _checked_points(self, name: str, *, needs_all: bool) -> Sequence[RecoveryPoint]:
        """Return a VM's recovery points, or fail if its name has passed to a newer VM."""
        timeout = SEARCH_SECONDS if needs_all else 0
        found = await self._client.list_recovery_points(name, timeout_seconds=timeout)
        if uuid := found.successor_uuid:
            option = "" if uuid in self._recorded_uuids else f" with --add {name}"
            raise _error(
                f"VM {name} was deleted or renamed after the state backup, and VM {uuid} took its "
                f"name. If it was renamed, run 'blixard vm rename {name} NEW_NAME'. Only if it was "
                f"deleted, run 'blixard vm delete {name}', which removes a surviving disk but no "
                f"backup. Then run the recovery again{option}"
            )
        if needs_all and found.slow_stores:
            raise _error(f"{found.slow_stores[0]} did not answer, and may have a newer backup")
        return found.points

    async def _best_point(self, name: str, *, backups_only: bool = False) -> RecoveryPoint:
        # The state may list old disks that were lost with their hosts, and nothing examines them.
        kinds = {PointKind.BACKUP, PointKind.OFFSITE_BACKUP}
        if not backups_only:
            kinds.add(PointKind.REPLICA)
        for point in await self._checked_points(name, needs_all=True):
            if point.is_usable and point.kind in kinds:
                return point
        raise _error(f"no good backup was found: see 'blixard vm recovery-points {name}'")

    async def _replace_lost_disks(self, vm: Vm, point: RecoveryPoint) -> None:
        name, status, source = vm.spec.name, vm.status, describe_point(point)
        if point.kind is PointKind.REPLICA:
            await self._client.recover_vm(name, point.node)
            self._record(name, f"failed over to {source}")
            return
        has_survivors = not status.root_disk_lost or len(status.lost_volumes) < len(vm.spec.disks)
        for volume in status.lost_volumes if has_survivors else ():
            await self._restore_disk(vm, point, volume, volume)
            self._record(name, f"restored volume {volume} from {source}")
        if status.root_disk_lost:
            is_live = await self._replace_vm(name, point, keep_volumes=has_survivors)
            disks = "the root disk" if has_survivors else "all disks"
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
                await self._client.update_vm(VmSpec(name=name), update_mask=[drive])
                self._record(name, f"ejected the lost image {disc}")
        pools = (pool.spec for pool in await self._client.pools())
        is_overlay = all(pool.capabilities.files for pool in pools if pool.name == vm.spec.pool)
        if vm.image and is_overlay and not vm.status.live_copy:  # That copy brings the image.
            async with self._image_locks[vm.image]:
                await self._restore_base_image(vm)
        if (await self._client.vm(name)).status.state is VmState.CREATING:
            await self._wait(name, WaitCondition.DEFINED)
        if (await self._client.vm(name)).status.lost_firmware_state:
            point = await self._best_point(name, backups_only=True)
            await self._client.restore_vm_firmware(name, backup=point.id, store=point.store)
            self._record(name, f"restored the firmware state from {describe_point(point)}")
            await self._wait(name, WaitCondition.DEFINED)

    async def _is_image_lost(self, key: str) -> bool:
        return not any(
            self._members.intersection(image.holders).difference(image.damaged_on)
            for image in await self._client.images()
            if f"{image.name}:{image.version}" == key
        )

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


def _has_lost_disks(vm: Vm) -> bool:
    return vm.status.root_disk_lost or bool(vm.status.lost_volumes)


def _error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message)
