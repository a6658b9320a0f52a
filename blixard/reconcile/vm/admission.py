"""The conditions of a VM's step: usable pools, released disks, images and the run permit."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

from blixard.hypervisor.contract.backend import Observation
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ceph_fencing import prepare_new_clients
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.disk_checks import check_before_start
from blixard.reconcile.vm.disk_locks import ForeignClientCheck, require_released
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.image_wait import ImageWaiter
from blixard.reconcile.vm.lost_disks import DiskPresence
from blixard.reconcile.vm.permits import STEPS_NEEDING_PERMIT, require_permit
from blixard.reconcile.vm.plan import (
    Step,
    is_off,
)
from blixard.reconcile.vm.streaming import uses_streaming
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import disks_of
from blixard.state.vm.lost_disks import needs_base_image

_STEPS_NEEDING_IMAGE = {Step.DEFINE, Step.START, Step.REVERT}
_STEPS_NEEDING_SLOT = {Step.DEFINE, Step.UPDATE, Step.GROW_DISK, Step.START, Step.REMOVE}
_STEPS_WRITING_DISKS = {*_STEPS_NEEDING_IMAGE, Step.UPDATE, Step.GROW_DISK, Step.CLONE}
_STEPS_OPENING_DISKS = {*_STEPS_NEEDING_IMAGE, Step.UPDATE, Step.CLONE, Step.RESTORE}
_STEPS_NEEDING_DESCRIPTION = {*_STEPS_WRITING_DISKS, Step.RESTORE, Step.RECOVER}


class Admission:
    """Admits the steps of one VM.

    `is_streamed` tells whether the admitted step uses the VM's image over NBD.
    The worker sets `is_waiting_for_lock` while its rounds fail on the lock of a shared disk.
    """

    def __init__(self, uuid: str, ports: ReconcilePorts, images: ImageWaiter) -> None:
        self._uuid = uuid
        self._ports = ports
        self._images = images
        self.disks = DiskPresence(ports)
        self._foreign_clients = ForeignClientCheck(ports)
        self.is_streamed = False
        self.is_waiting_for_lock = False

    async def prepare(self, step: Step, record: VmRecord, observed: Observation | None) -> bool:
        """Check the disks and fetch the images. Return False if the step has become obsolete."""
        disks = disks_of(self._ports.state(), record)
        if step in _STEPS_WRITING_DISKS:
            await self._ports.pools.require(disks)
        elif step is Step.PAUSE:
            # QEMU first completes the guest's requests. While Ceph hangs, each such call would
            # keep one of the few connections to libvirt that all guests share.
            await self._ports.pools.require(blocklisted_disks(self._ports.state(), record))
        is_boot = step is Step.START and observed is not None and is_off(observed)
        if step is Step.RECOVER or (is_boot and self.is_waiting_for_lock):
            await require_released(self._ports, record)
        # Fetch the images before taking a concurrency slot, because a fetch can take a long time.
        if step in _STEPS_NEEDING_IMAGE:
            await self.disks.require_all(record)
            if is_boot:
                await FirmwareFiles.of(self._ports, record).require("started")
            if step is not Step.DEFINE and observed is not None and is_off(observed):
                await self._ports.captures.require_newest(self._uuid, "started")
                await self.disks.update_markers(record, has_stopped=False)
                await check_before_start(self._ports, record)
            self.is_streamed = await uses_streaming(self._ports, record, observed)
            if not await self._images.fetch_images(
                record,
                root=not (self.is_streamed or record.live_copy)
                and needs_base_image(self._ports.state(), record),
                discs=step is Step.DEFINE,
            ):
                return False
            if step is Step.START and self.is_streamed and observed and is_off(observed):
                await self._ports.streams.ensure(record).prepare_boot()
            if is_boot and record.live_copy and self._ports.live_copies is not None:
                await self._ports.live_copies.prepare_boot(record)
        elif step is Step.UPDATE:
            self.is_streamed = await uses_streaming(self._ports, record, observed)
        return True

    @asynccontextmanager
    async def admit(
        self, step: Step, record: VmRecord, observed: Observation | None
    ) -> AsyncIterator[None]:
        """Hold a concurrency slot if the prepared step needs one, and make the last checks."""
        slots = self._ports.pools.slots(disks_of(self._ports.state(), record)) or self._ports.slots
        async with slots if step in _STEPS_NEEDING_SLOT else nullcontext():
            await self._confirm(step, record, observed)
            yield

    async def _confirm(self, step: Step, record: VmRecord, observed: Observation | None) -> None:
        if step in _STEPS_NEEDING_DESCRIPTION and not record.deleting:
            await self._ports.descriptions.before_vm_change(record)
        # Confirm right before the step that the pools are usable and that shared disks still belong
        # to this node, because fetching the image may have taken a long time.
        if step in _STEPS_WRITING_DISKS:
            await self._ports.pools.require_own(disks_of(self._ports.state(), record))
        if step in _STEPS_OPENING_DISKS:
            is_guest_off = observed is None or is_off(observed)
            await prepare_new_clients(self._ports, self._uuid, is_guest_off=is_guest_off)
            if is_guest_off and step in {Step.START, Step.REVERT}:
                await self._foreign_clients.require_none(record)
        if step in STEPS_NEEDING_PERMIT:
            await self._ports.fencing.admit(self._uuid)
            require_permit(self._ports, self._uuid)
