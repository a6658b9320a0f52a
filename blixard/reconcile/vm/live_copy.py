"""The part of a worker's round that concerns the VM's live copy."""

from __future__ import annotations

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import is_forced_off
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect


async def advance_live_copy(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Advance the copy before any other step, because a crash may have interrupted a pivot.

    :raises BlixardError: UNAVAILABLE while a pivot is not concluded.
    """
    is_copying = bool(vm.live_copy) and not vm_activities.has_effect(vm, Effect.DISCARDS_DISKS)
    # A QEMU that hangs would block the merge, and thereby the stop.
    if is_copying and is_forced_off(vm) and await ports.backend.observe(vm.uuid):
        await ports.backend.destroy(vm.uuid)
    if ports.live_copies is not None:
        await ports.live_copies.advance(vm)
    if is_copying and await in_thread(ports.files(vm.uuid).pivot_note.exists):
        message = "a disk is switching to its copy. If this persists, stop the VM with --force"
        raise BlixardError(Code.UNAVAILABLE, message)
