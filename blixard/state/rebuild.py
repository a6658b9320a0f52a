"""The rule that gives a VM a new root disk from another image, and keeps the former root disk.

The node needs no step of its own: it sets the VM's directory aside like that of a VM that has
failed over, and then creates the root disk like that of a new VM.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import Power
from blixard.model.vm_recovery import BaseImage, OldDiskCause, RebuildVm
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.outcome import Refused
from blixard.state.pools import ceph_clients
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.replication import former_roots, old_disks, replaced_disks
from blixard.state.tables import vms as vm_table
from blixard.state.vm import deletion_protection, generation_id, permits
from blixard.state.vm.disk_damage import describe_damage, known_damage


def rebuild(state: ClusterState, command: c.Command, body: RebuildVm) -> tuple[ClusterState, str]:
    """Replace the root disk of a stopped VM, which stays stopped."""
    vm, image = permits.require_vm(state, body.uuid), state.images.get(body.image)
    if vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if image is None or image.sha256 != body.image_sha256:
        raise Refused(Code.CONFLICT, f"image {body.image} was deleted concurrently", field="image")
    deletion_protection.check([vm], "name")
    vm_activities.check(state, vm, Action.REBUILD)
    if reason := _blocker(state, vm):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    # This check is the last, because a dry run passes over it.
    if not vm.rest:
        message = f"VM {vm.name} is {vm.state}: stop the VM before rebuilding it"
        raise Refused(Code.FAILED_PRECONDITION, message, reason=Reason.VM_NOT_STOPPED)
    kept = former_roots.with_root_only(state, old_disks.record_old_disk(state, vm, vm.node, ()))
    state = replaced_disks.with_expiry(state, kept, OldDiskCause.REBUILD)
    rebuilt = _awaiting_root_disk(generation_id.renewed(state, vm))
    if command.level >= RELEASE_0_20_LEVEL:
        rebuilt = replace(rebuilt, first_boot_generation=rebuilt.power_generation + 1)
    state = vm_table.put(state, rebuilt)
    state = ceph_clients.after_migration(state, vm.uuid, vm.permit_epoch)
    base = BaseImage(image.key, image.format)
    return former_roots.with_new_root(state, vm, base, image.sha256), vm.uuid


def _blocker(state: ClusterState, vm: VmRecord) -> str:
    if vm.location.is_shared:
        return (
            f"the root disk of VM {vm.name} is in the shared pool {vm.location.pool}, which cannot "
            "keep an old disk: move the disk to local storage first"
        )
    if damage := known_damage(vm):  # The replicas, which a rebuild discards, may be the best copy.
        return f"{describe_damage(damage)}: recover VM {vm.name} first, as 'blixard status' advises"
    if vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        return f"VM {vm.name} has the snapshots {names}, which would be lost: delete them first"
    if vm.report.saved:
        return f"VM {vm.name} has saved memory, which would be lost: start the VM first"
    if vm.unexamined:
        return f"node {vm.node} has yet to look for the disks of VM {vm.name}: try again later"
    return unreachable_reason(state, vm.node) or old_disks.old_files_blocker(state, vm, vm.node)


def _awaiting_root_disk(vm: VmRecord) -> VmRecord:
    """Return the VM as it waits for a new disk. The next epoch ends all work on the former disk."""
    return replace(
        vm,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        reboot_revision=UNSET,
        epoch=vm.permit_epoch + 1,
        power=Power.STOPPED,
        power_generation=vm.power_generation + 1,
        action=UNSET,
        report=VmReport(message="rebuilding the root disk", power_generation=vm.power_generation),
        root_disk_created=False,
        firmware_state=UNSET,
        first_static_address=UNSET,
        logins=UNSET,
        recovery=vm.recovery and replace(vm.recovery, verification=UNSET),
    )


def audit_fields(before: ClusterState, command: c.Command, body: RebuildVm) -> tuple[str, ...]:
    """Return the audit fields: the new image and the former image."""
    vm = before.vms.get(body.uuid)
    return (f"image={body.image}", *((f"former_image={vm.image}",) if vm else ()))
