"""Transfers a VM to another tenant.

The VM's volumes are transferred with it. The VM's images that belong to the old tenant are
transferred too, so that the new tenant can see them. An image stays with the old tenant if another
VM needs it.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.tenant import SHARED, stored
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, CLONE_SOURCES, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import OWNERSHIP_LEVEL
from blixard.state.vm import backup_transfers


def transferred_images(state: ClusterState, vm: VmRecord) -> tuple[ImageRecord, ...]:
    """Return the images that are transferred with the VM, sorted by name."""
    own = [image for image in _vm_images(state, vm) if image.owner == vm.owner != SHARED]
    others = (
        (candidate for candidate in state.vms.values() if candidate.uuid != vm.uuid) if own else ()
    )
    needed = {name for other in others for name, _ in other.images}
    return tuple(image for image in own if image.key not in needed)


def images_left_behind(state: ClusterState, vm: VmRecord, tenant: str) -> tuple[ImageRecord, ...]:
    """Return the VM's images that the new tenant will not be able to see, sorted by name."""
    transferred = {image.key for image in transferred_images(state, vm)}
    return tuple(
        image
        for image in _vm_images(state, vm)
        if image.key not in transferred and image.owner not in {SHARED, tenant}
    )


def transfer_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM cannot be transferred, or '' if it can.

    :param vm: the VM's record with the other changes of the same request already applied.
    """
    # A pending clone would copy what another tenant writes. Earlier levels accept that.
    admitted = () if state.level >= OWNERSHIP_LEVEL else (Activity.CLONING, *CLONE_SOURCES)
    ignored = (*CHECKED_FIRST, *admitted)
    if reason := vm_activities.blocker(state, vm, Action.TRANSFER, ignoring=ignored):
        return reason
    if not admitted and vm.uuid in state.clones.values():
        return f"a failed clone of VM {vm.name} could still copy its disks: delete the clone first"
    if vm.detaching is UNSET:
        return ""
    volumes = ", ".join(vm.detaching)
    return (
        f"the guest of VM {vm.name} may still use the volume {volumes}, which stays with tenant "
        f"{vm.owner}: detach the volume, and transfer the VM after the guest has released it"
    )


def apply(state: ClusterState, vm: VmRecord, body: ChangeVm) -> tuple[ClusterState, VmRecord]:
    """Make any transfers that a change requests, and return the state and the VM's record.

    The caller must store the returned record.

    :raises Refused: FAILED_PRECONDITION, see `transfer_blocker`.
    """
    backups = body.backup_transfer
    if body.tenant is not UNSET and body.tenant != vm.owner:
        if state.level >= OWNERSHIP_LEVEL:
            state = backup_transfers.leave_with_owner(state, vm)
            keeps_backups = backups is not UNSET and backups.source == vm.owner
            if not keeps_backups and (vm.recent_backups or vm.uuid in state.runs):
                vm = replace(vm, recent_backups=())  # The new tenant cannot restore those backups.
        state, vm = _transfer(state, vm, body.tenant)
    if backups is not UNSET:
        state = backup_transfers.transfer(state, vm.uuid, backups)
    return state, vm


def _transfer(state: ClusterState, vm: VmRecord, tenant: str) -> tuple[ClusterState, VmRecord]:
    if reason := transfer_blocker(state, vm):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="new_tenant")
    owner, volumes, images = stored(tenant), state.volumes, state.images
    for disk in vm.spec.disks:
        volume = volumes[disk.volume]
        volumes = volumes.insert(
            volume.name, replace(volume, tenant=owner, revision=volume.revision + 1)
        )
    for image in transferred_images(state, vm):
        images = images.insert(image.key, replace(image, tenant=owner))
    return replace(state, volumes=volumes, images=images), replace(vm, tenant=owner)


def _vm_images(state: ClusterState, vm: VmRecord) -> list[ImageRecord]:
    needed = dict(vm.images)
    images = (state.images.get(name) for name in sorted(needed))
    return [image for image in images if image is not None and image.sha256 == needed[image.key]]
