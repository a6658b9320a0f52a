"""Looks for the disks of a VM whose guest is off, records the lost ones, and marks the others."""

from __future__ import annotations

import time
from contextlib import suppress

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.commands import ReportVolume
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.disk_checks import report_damage
from blixard.reconcile.vm.lost_firmware import refresh_firmware_state
from blixard.reconcile.vm.plan import is_off
from blixard.reconcile.vm.pool_files import disk_exists
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import StoredDisk, disks_of
from blixard.state.vm.disk_ages import stop_of
from blixard.state.vm.lost_disks import has_had_root_disk, lost_disks
from blixard.state.vm.rollbacks import markable_disks

RECHECK_SECONDS = 600.0
"""How often the disks of an idle VM are looked for. In an RBD pool, each look starts a process."""


class DiskPresence:
    """Checks the disks of one VM for its worker."""

    def __init__(self, ports: ReconcilePorts) -> None:
        self._ports = ports
        self._checked_revision = 0
        self._recheck_at = 0.0
        self._marked: tuple[object, ...] = ()

    def expire(self) -> None:
        """Make the next check due."""
        self._recheck_at = 0.0

    async def refresh(self, vm: VmRecord, observed: Observation | None) -> bool:
        """Update the recorded losses if a check is due. Return whether they have changed."""
        has_changed = await self._refresh_disks(vm, observed)
        try:
            return await refresh_firmware_state(self._ports, vm, observed) or has_changed
        except BlixardError:
            # After a revert, no later round could tell a blank state from a loss. Any other
            # failure must not keep the worker from stopping a guest.
            if vm.reverting_to is not None:
                raise
            return has_changed

    async def _refresh_disks(self, vm: VmRecord, observed: Observation | None) -> bool:
        """Look for the disks of a guest that is off.

        A running guest still has a deleted file open, and a backup can still save its data.
        """
        is_on = observed is not None and not is_off(observed)
        if (
            vm_activities.obstacle(self._ports.state(), vm, Action.FIND_LOSSES)
            or vm_activities.has_partial_disks(self._ports.state(), vm)
            or (is_on and not lost_disks(vm))
        ):
            self._recheck_at = 0.0
            return False
        is_checked = vm.revision == self._checked_revision and time.monotonic() < self._recheck_at
        if is_checked and observed is not None and not lost_disks(vm):
            return False
        with suppress(BlixardError):  # An unavailable pool proves no loss, and is reported itself.
            await self._record(vm, await self._find_missing(vm))
            await self._ports.captures.check(vm.uuid)
            self._checked_revision = vm.revision
            self._recheck_at = time.monotonic() + RECHECK_SECONDS
        new = self._ports.state().vms.get(vm.uuid, vm)
        return (new.disk_damage, new.rollback) != (vm.disk_damage, vm.rollback)

    async def update_markers(self, vm: VmRecord, *, has_stopped: bool) -> None:
        """Mark the disks that are new in their place, and those whose guest has stopped.

        A failure is not retried, so that a hung pool does not delay each round. The next capture
        makes up for it.
        """
        state = self._ports.state()
        situation = (
            vm.permit_epoch,
            vm.captures and vm.captures.disks,
            tuple(markable_disks(state, vm)),
            has_stopped and stop_of(vm),
        )
        if (
            situation == self._marked
            or vm_activities.obstacle(state, vm, Action.FIND_LOSSES)
            or vm_activities.has_partial_disks(state, vm)
        ):
            return
        with suppress(BlixardError):
            if not await self._ports.captures.refresh(vm.uuid, is_off=has_stopped):
                return
        self._marked = situation

    async def require_all(self, vm: VmRecord) -> None:
        """Raise FAILED_PRECONDITION with the reason DISK_LOST if a disk is missing."""
        if vm.live_copy or not (missing := await self._find_missing(vm)):
            return
        self._recheck_at = 0.0
        disk, path = missing[0], self._ports.pools.paths.disk(missing[0])
        subject = f"volume {disk.name}: the file" if disk.ref.volume else "the VM's disk"
        remedy = "put the disk back, or see 'blixard status' for how to replace it"
        if vm.has_copy:
            remedy = f"run blixard vm recover {vm.name} to start the VM from its replica"
        message = f"{subject} {path} is missing: {remedy}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOST)

    async def _find_missing(self, vm: VmRecord) -> list[StoredDisk]:
        ports, state = self._ports, self._ports.state()
        root, *volumes = disks_of(state, vm)
        disks = [root] if has_had_root_disk(vm) else []
        disks += (volume for volume in volumes if state.volumes[volume.name].made)
        await ports.pools.require(disks)
        missing = [disk for disk in disks if not await disk_exists(ports, disk)]
        # A pool may have been unmounted meanwhile, or another node may have moved a shared disk.
        await ports.pools.require_own(missing)
        return missing

    async def _record(self, vm: VmRecord, missing: list[StoredDisk]) -> None:
        ports, names = self._ports, tuple(disk.ref.volume for disk in missing)
        recorded = vm.disk_damage or ()
        if names == tuple(damage.volume for damage in recorded if damage.problem == MISSING):
            return
        other = (d for d in recorded if d.problem != MISSING and d.volume not in names)
        lost = (DiskDamageRecord(volume=name, problem=MISSING) for name in names)
        # The volume's own report keeps the loss after a detach, and wakes the volume's worker.
        for disk in disks_of(ports.state(), vm)[1:]:
            volume, is_lost = ports.state().volumes.get(disk.name), disk in missing
            if volume is not None and bool(volume.report.lost) != is_lost:
                report = replace(volume.report, state=VolumeState.FAILED, lost=is_lost or UNSET)
                await ports.propose(ReportVolume(name=disk.name, uuid=disk.ref.uuid, report=report))
        await report_damage(ports, vm, (*lost, *other))
