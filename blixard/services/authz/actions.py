"""Translates a command into the API methods that have the same effect, for authorization.

Policies refer to methods, but ApplyVm can delete a VM just as DeleteVm does. A change is therefore
authorized by the content of its command (the entry that is proposed to the consensus log),
whichever method was called. Every command that more than one method can produce needs an entry in
`_ACTION_BUILDERS`. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.image import Placing
from blixard.model.offsite import PutOffsiteCopy
from blixard.model.operation import MigrationWay, PlannedWay
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import PurgeDeletedVm, UndeleteVm
from blixard.model.replicated.live_copy import CancelLiveCopy
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.security_groups import PutSecurityGroup
from blixard.model.schedule import PutSchedule, Retention, ScheduleRecord
from blixard.model.vm import Power, PowerAction, VmSpec
from blixard.model.vm_fields import differing
from blixard.model.vm_recovery import DeleteOldDisk, RebuildVm, RecoverVm, ReturnToOldDisk
from blixard.scheduler.backup.restore_kind import restored_labels
from blixard.scheduler.vm.update import effective_power
from blixard.schema.methods import METHODS
from blixard.security.policy import CLUSTER, Resource
from blixard.services.base.call import Call
from blixard.services.base.resources import backup_resource, current_vm, resource_of
from blixard.state.backup import restores
from blixard.state.backup.schedules import covered_vms
from blixard.state.cluster import ClusterState
from blixard.state.undelete import undeleted_record
from blixard.state.vm import logins, retention
from blixard.state.vm.tenant_transfer import transferred_images

GET_IMAGE = "VmImageService/GetVmImage"
"""A caller needs permission for this method to read an image or to create a VM from it."""
UPLOAD_IMAGE = "VmImageService/UploadVmImage"
TAKE_BACKUP, DELETE_BACKUPS = "VmService/BackupVm", "VmService/DeleteVmBackups"
DRILL_BACKUP = "VmService/DrillVmBackup"
CREATE_VM = "VmService/CreateVm"
"""Forbidding this method also forbids creating a VM by cloning, importing or adopting."""

EQUIVALENT_METHODS = {method.key: method.equivalents for method in METHODS if method.equivalents}
"""Maps each declarative method, such as ApplyVm, to the imperative methods that it can replace."""


class Action(NamedTuple):
    """One effect of a command, expressed as a method on a resource.

    An `implied` action is a side effect of another permitted action. For example, creating a VM can
    also start the VM. An implied action is denied only if a policy forbids it.

    A `required` action must itself be permitted by a policy or by the caller's role, even if the
    called method is permitted.
    """

    method: str
    resource: Resource
    implied: bool = False
    required: bool = False


def command_actions(state: ClusterState, body: c.Body, called_method: str) -> tuple[Action, ...]:
    """Return the actions of a command.

    The result is empty if `called_method` is the only method that can produce the command.

    :param state: the state before the command, scoped to the caller's tenants.
    """
    builder = _ACTION_BUILDERS.get(type(body))
    return () if builder is None else tuple(builder(state, body, called_method))


def image_resource(state: ClusterState, key: str, tenant: str) -> Resource:
    """Return an image's policy resource.

    If the image is deleted or hidden from the caller, the resource gets `tenant` as its owner.
    """
    image = state.images.get(key)
    return Resource(kind="image", name=key, tenant=tenant) if image is None else resource_of(image)


def _create_vm_actions(state: ClusterState, body: c.CreateVm, called: str) -> Iterator[Action]:
    create_method = CREATE_VM
    if body.vm.clone_of is not UNSET:
        create_method = "VmService/CloneVm"
        yield Action(create_method, resource_of(state.vms[body.vm.clone_of]))
        for name in () if body.vm.cloning is UNSET else body.vm.cloning.volumes.values():
            yield Action(create_method, resource_of(state.volumes[name]))
    yield Action(called, resource_of(body.vm), implied=True)
    yield from _new_vm_actions(state, body.vm, create_method)
    if body.vm.clone_target not in {UNSET, body.vm.node}:
        on_target = replace(body.vm, node=body.vm.clone_target)
        yield from _new_vm_actions(state, on_target, create_method)


def _import_vm_actions(state: ClusterState, body: c.ImportVm, called: str) -> Iterator[Action]:
    yield from _new_vm_actions(state, body.vm, called)
    # The restore overwrites an existing VM, whose data is lost.
    if (old := restores.replaced_vm(state, body)) is not None:
        yield Action(called, resource_of(old), required=True)
        if old.node != body.vm.node:
            yield from (
                Action("VmService/RecoverVm", resource_of(vm), required=True)
                for vm in (old, body.vm)
            )
        yield from (
            Action(f"VmService/{method}Vm", resource_of(old), implied=True)
            for method in ("Update", "Delete")
        )
        for volume in filter(None, (state.volumes.get(restored.name) for restored in body.volumes)):
            yield Action("VolumeService/DeleteVolume", resource_of(volume), implied=True)
    if body.vm.image and body.image.key not in state.images:
        image_methods = {"VmService/AdoptVm": "VmImageService/ShareVmImage"}
        yield Action(image_methods.get(called, UPLOAD_IMAGE), resource_of(body.image), implied=True)


def _new_vm_actions(state: ClusterState, vm: VmRecord, method: str) -> Iterator[Action]:
    yield Action(method, resource_of(vm))
    if method != CREATE_VM:  # every way of creating a VM also counts as CreateVm
        yield Action(CREATE_VM, resource_of(vm), implied=True)
    if vm.power is Power.RUNNING:
        yield Action("VmService/StartVm", resource_of(vm), implied=True)
    for key in filter(None, (vm.image, vm.spec.cdrom, vm.spec.drivers)):
        yield Action(GET_IMAGE, image_resource(state, key, vm.owner), implied=True)
    yield from _disk_actions(state, VmSpec(), vm.spec, resource_of(vm), method)


def _change_vm_actions(state: ClusterState, body: c.ChangeVm, called: str) -> Iterator[Action]:
    record = state.vms[body.uuid]
    vm, update = resource_of(record), "VmService/UpdateVm"
    has_other_changes = (body.user_data, body.platform, body.logins) != (UNSET, UNSET, UNSET)
    if body.logins is not UNSET and logins.after_change(record, body.logins).pending:
        # A key or a password in a running guest gives the same access as a command there.
        yield Action("VmService/ExecInVm", vm, required=True)
    is_retry = record.live_change is not UNSET and body.power is None and not body.new_name
    if has_other_changes or is_retry or differing(record.spec, body.spec):
        yield Action(update, vm)
    for disc in (body.spec.cdrom, body.spec.drivers):
        if disc not in {"", record.spec.cdrom, record.spec.drivers}:
            yield Action(GET_IMAGE, image_resource(state, disc, record.owner), implied=True)
    yield from _disk_actions(state, record.spec, body.spec, vm, update)
    if body.home is not UNSET:
        yield Action(update, vm)
        # A VM's home node is the node that it is later migrated back to, so setting a home node
        # also counts as a migration to that node.
        if body.home:
            on_target = replace(vm, node=body.home)
            yield from (
                Action(method, on_target, implied=True)
                for method in ("VmService/MigrateVm", CREATE_VM)
            )
    if body.new_name:
        renamed = replace(vm, name=body.new_name)
        yield from (Action("VmService/RenameVm", resource) for resource in (vm, renamed))
        yield Action(called, renamed, implied=True)
    if body.power is not None:
        yield from _power_actions(record, body.power, body.action)
    if body.tenant not in {UNSET, record.owner}:
        name = body.new_name or record.name
        new = replace(record, name=name, spec=body.spec, tenant=body.tenant)
        yield from _tenant_transfer_actions(state, record, new)
    if body.backup_transfer is not UNSET:
        yield from _backup_transfer_actions(vm, body.backup_transfer.source)


def _backup_transfer_actions(vm: Resource, source: str) -> Iterator[Action]:
    """A transfer must not evade a policy that protects the former tenant's backups."""
    former = replace(vm, tenant=source)
    yield from (Action("VmService/UpdateVm", resource) for resource in (vm, former))
    for method in (DELETE_BACKUPS, "VmService/RestoreVm"):
        yield Action(method, former, required=True)


def _tenant_transfer_actions(state: ClusterState, old: VmRecord, new: VmRecord) -> Iterator[Action]:
    """Yield a tenant transfer as deletions in the old tenant and creations in the new tenant."""
    for method, vm in (("VmService/UpdateVm", old), ("VmService/UpdateVm", new)):
        yield Action(method, resource_of(vm))
    yield Action("VmService/DeleteVm", resource_of(old), required=True)
    yield Action(CREATE_VM, resource_of(new), required=True)
    transfers = [
        ("VolumeService/DeleteVolume", "VolumeService/CreateVolume", resource_of(volume))
        for disk in new.spec.disks
        if (volume := state.volumes.get(disk.volume)) is not None
    ]
    transfers += [
        ("VmImageService/DeleteVmImage", UPLOAD_IMAGE, resource_of(image))
        for image in transferred_images(state, replace(old, spec=new.spec))
    ]
    for delete_method, create_method, resource in transfers:
        yield Action(delete_method, resource, implied=True)
        yield Action(create_method, replace(resource, tenant=new.owner), implied=True)


def _power_actions(record: VmRecord, power: Power, action: PowerAction | None) -> Iterator[Action]:
    vm, current_power = resource_of(record), effective_power(record)
    if action is not None:
        yield Action(f"VmService/{action.value.capitalize()}Vm", vm)
    else:
        verb = {Power.RUNNING: "Start", Power.STOPPED: "Stop", Power.PAUSED: "Pause"}[power]
        yield Action(f"VmService/{verb}Vm", vm)
    yield from _power_change_actions(vm, current_power, power)


def _power_change_actions(vm: Resource, current: Power, power: Power) -> Iterator[Action]:
    """Yield the change of power state that results, whichever method requested it."""
    if power is Power.RUNNING and current is not Power.RUNNING:
        verb = "Start" if current is Power.STOPPED else "Resume"
        yield Action(f"VmService/{verb}Vm", vm, implied=True)
    if power is Power.STOPPED and current is not Power.STOPPED:
        yield Action("VmService/StopVm", vm, implied=True)


def _revert_vm_actions(state: ClusterState, body: c.RevertVm, called: str) -> Iterator[Action]:
    record = state.vms[body.uuid]
    yield Action("VmService/RevertVmSnapshot", resource_of(record))
    yield from _power_change_actions(resource_of(record), effective_power(record), body.power)


def _disk_actions(
    state: ClusterState, old: VmSpec, new: VmSpec, vm: Resource, method: str
) -> Iterator[Action]:
    """Yield the actions on a VM's volumes: create, attach, resize and detach."""
    old_volumes = {disk.volume for disk in old.disks}
    for disk in new.disks:
        volume = state.volumes.get(disk.volume)
        if volume is None:
            resource = Resource(kind="volume", name=disk.volume, tenant=vm.tenant, node=vm.node)
            yield Action("VolumeService/CreateVolume", resource, implied=True)
            continue
        resource = resource_of(volume)
        if disk.volume not in old_volumes:
            yield Action(method, resource)
        if disk.size_mib > volume.size_mib or disk.pool:
            yield Action("VolumeService/ResizeVolume", resource, implied=True)
        if disk.pool:  # A plan keeps only a pool to which the volume moves.
            yield Action("VolumeService/ApplyVolume", resource)
    for name in sorted(old_volumes - {disk.volume for disk in new.disks}):
        if (volume := state.volumes.get(name)) is not None:
            yield Action(method, resource_of(volume), implied=True)


def _put_image_actions(state: ClusterState, body: c.PutImage, called: str) -> Iterator[Action]:
    image, resource = body.image, resource_of(body.image)
    if image.key in state.images:
        yield Action(called, resource)
        return
    yield Action(UPLOAD_IMAGE if called in EQUIVALENT_METHODS else called, resource)
    yield from _image_placement_actions(resource, Placing(), image.placed)


def _place_image_actions(state: ClusterState, body: c.PlaceImage, called: str) -> Iterator[Action]:
    resource = image_resource(state, f"{body.name}:{body.version}", "")
    yield from _image_placement_actions(resource, body.before, body.after)


def _image_placement_actions(image: Resource, old: Placing, new: Placing) -> Iterator[Action]:
    verbs = {"pins": "Pin", "prefetch": "Prefetch", "replicas": "Replicate"}
    for field, verb in verbs.items():
        if getattr(old, field) != getattr(new, field):
            yield Action(f"VmImageService/{verb}VmImage", image)


def _drop_image_actions(state: ClusterState, body: c.DropImage, called: str) -> Iterator[Action]:
    resource = image_resource(state, f"{body.name}:{body.version}", "")
    yield Action("VmImageService/DeleteVmImage", resource)


def _put_quota_actions(state: ClusterState, body: c.PutQuota, called: str) -> Iterator[Action]:
    if body.quota == QuotaRecord(body.quota.tenant, Amounts()):  # no limit at all
        yield Action("QuotaService/RemoveTenantQuota", CLUSTER, implied=True)


def _put_schedule_actions(state: ClusterState, body: PutSchedule, called: str) -> Iterator[Action]:
    """Yield a schedule's actions on the VMs that it covers now.

    Each backup that the schedule takes later is authorized again at that time.
    """
    yield Action(called, replace(CLUSTER, name=body.spec.name, tenant=body.tenant))
    methods = (TAKE_BACKUP,) if body.spec.keep == Retention() else (TAKE_BACKUP, DELETE_BACKUPS)
    drills = (DRILL_BACKUP,) if body.spec.drill else ()
    for vm in covered_vms(state, ScheduleRecord(spec=body.spec, tenant=body.tenant)):
        yield from (Action(method, resource_of(vm), implied=True) for method in (*methods, *drills))


def _put_offsite_copy_actions(
    state: ClusterState, body: PutOffsiteCopy, called: str
) -> Iterator[Action]:
    """Yield the change of an off-site copy, and what its runs will do on the caller's behalf."""
    yield Action(called, replace(CLUSTER, name=body.spec.name))
    old = state.offsite_copies.get(body.spec.name)
    if old is not None and body.spec == replace(old.spec, paused=True):
        return  # A policy against the effects of the runs must not prevent stopping them.
    if body.spec.cluster_state:
        yield Action("MemberService/BackupState", CLUSTER, implied=True)
    if body.spec.keep != Retention():
        for vm in state.visible_vms():
            yield Action(DELETE_BACKUPS, resource_of(vm), implied=True)


def _put_security_group_actions(
    state: ClusterState, body: PutSecurityGroup, called: str
) -> Iterator[Action]:
    """Yield the change of a group, which also counts as an update of each VM in the group."""
    yield Action(called, replace(CLUSTER, name=body.spec.name, tenant=body.tenant))
    for vm in state.visible_vms():
        if vm.owner == body.tenant and body.spec.name in vm.spec.security_groups:
            yield Action("VmService/UpdateVm", resource_of(vm), implied=True)


def _begin_migration_actions(
    state: ClusterState, body: c.BeginMigration, called: str
) -> Iterator[Action]:
    migration = body.operation
    restarts = migration.way is MigrationWay.RESTART
    yield from _migration_actions(state.vms[migration.vm], migration.target, restarts=restarts)


def _migration_actions(vm: VmRecord, target: str, *, restarts: bool) -> Iterator[Action]:
    """Yield the actions of a migration, which also counts as creating the VM on the target."""
    on_source, on_target = resource_of(vm), replace(resource_of(vm), node=target)
    yield from (Action("VmService/MigrateVm", resource) for resource in (on_source, on_target))
    yield Action("VmService/CreateVm", on_target, implied=True)
    if restarts:
        yield Action("VmService/StopVm", on_source, implied=True)
        yield Action("VmService/StartVm", on_target, implied=True)


def _failover_actions(state: ClusterState, body: RecoverVm, called: str) -> Iterator[Action]:
    """Yield the actions of a failover, which also counts as creating the VM on the target."""
    vm = state.vms[body.uuid]
    starts = vm.power is not Power.STOPPED and body.stays_off is not True
    return _recovery_actions(vm, body.node, starts=starts)


def _return_actions(state: ClusterState, body: ReturnToOldDisk, called: str) -> Iterator[Action]:
    """Yield the actions of a return to an old disk, which are those of a failover."""
    node = state.old_disks[body.old_disk].node
    return _recovery_actions(state.vms[body.uuid], node, starts=body.starts)


def _rebuild_actions(state: ClusterState, body: RebuildVm, called: str) -> Iterator[Action]:
    """Yield the actions of a rebuild, which also counts as deleting and creating the VM."""
    vm = state.vms[body.uuid]
    rebuilt = replace(vm, image=body.image, spec=replace(vm.spec, image=body.image))
    yield Action("VmService/RebuildVm", resource_of(vm))
    yield Action("VmService/DeleteVm", resource_of(vm), implied=True)
    yield Action(CREATE_VM, resource_of(rebuilt), implied=True)


def _recovery_actions(vm: VmRecord, node: str, *, starts: bool) -> Iterator[Action]:
    on_target = replace(resource_of(vm), node=node)
    yield from (
        Action("VmService/RecoverVm", resource) for resource in (resource_of(vm), on_target)
    )
    yield Action(CREATE_VM, on_target, implied=True)
    if starts:
        yield Action("VmService/StartVm", on_target, implied=True)


def _delete_old_disk_actions(
    state: ClusterState, body: DeleteOldDisk, called: str
) -> Iterator[Action]:
    """Yield the deletion of an old disk (left behind by a failover) as an action on its VM.

    A policy that protects the VM then also protects the VM's old disks.
    """
    if (disk := state.old_disks.get(body.id)) is None:
        return
    vm = current_vm(state, disk.vm)
    resource = Resource("vm", disk.name, disk.owner, disk.node) if vm is None else resource_of(vm)
    yield Action(called, resource, implied=True)


def _begin_plan_actions(state: ClusterState, body: c.BeginPlan, called: str) -> Iterator[Action]:
    """Yield the actions of a multi-VM operation, as if each step had been requested separately."""
    for step in () if body.operation.plan is UNSET else body.operation.plan.steps:
        vm = state.vms[step.vm]
        if step.target:
            yield from _migration_actions(vm, step.target, restarts=step.way is PlannedWay.RESTART)
        elif step.way is PlannedWay.SHUT_DOWN:
            yield Action("VmService/StopVm", resource_of(vm), implied=True)
            yield Action("VmService/StartVm", resource_of(vm), implied=True)


def _delete_vm_actions(state: ClusterState, body: c.DeleteVm, called: str) -> Iterator[Action]:
    yield Action("VmService/DeleteVm", resource_of(state.vms[body.uuid]))


def _undelete_vm_actions(state: ClusterState, body: UndeleteVm, called: str) -> Iterator[Action]:
    deleted, vm = state.deleted_vms[body.uuid].vm, undeleted_record(state, body)
    yield Action(called, resource_of(deleted))
    yield from _new_vm_actions(state, vm, called)
    if vm.name != deleted.name:  # A new name can take the VM out of a policy's reach.
        yield from (
            Action("VmService/RenameVm", resource_of(record), implied=True)
            for record in (deleted, vm)
        )
    if vm.spec.labels != deleted.spec.labels:  # So can the loss of a label.
        yield Action("VmService/UpdateVm", resource_of(deleted), implied=True)


def _purge_vm_actions(state: ClusterState, body: PurgeDeletedVm, called: str) -> Iterator[Action]:
    if (vm := retention.vm_of(state, body.uuid)) is not None:
        yield Action(called, resource_of(vm))
        yield Action("VmService/DeleteVm", resource_of(vm), implied=True)


def _cancel_live_copy_actions(
    state: ClusterState, body: CancelLiveCopy, called: str
) -> Iterator[Action]:
    vm = state.vms[body.uuid]
    yield Action(called, resource_of(vm))
    yield Action("VmService/DeleteVm", resource_of(vm), implied=True)
    for name in vm.live_copy.volumes if vm.live_copy else ():
        yield Action("VolumeService/DeleteVolume", resource_of(state.volumes[name]), implied=True)


def _replace_lost_disk_actions(
    state: ClusterState, body: ReplaceLostDisk, called: str
) -> Iterator[Action]:
    if (volume := state.volumes.get(body.volume)) is not None:
        yield Action(called, resource_of(volume), implied=True)
        yield Action("VolumeService/CreateVolume", resource_of(volume), implied=True)
        yield Action("VolumeService/DeleteVolume", resource_of(volume), implied=True)
    if vm := state.vm_by_volume(body.volume) if body.volume else state.vms.get(body.uuid):
        yield Action(called, resource_of(vm), required=True)
        yield Action("VmService/UpdateVm", resource_of(vm), implied=True)


def _create_volume_actions(
    state: ClusterState, body: c.CreateVolume, called: str
) -> Iterator[Action]:
    yield Action("VolumeService/CreateVolume", resource_of(body.volume))
    yield Action(called, resource_of(body.volume), implied=True)


def _change_volume_actions(
    state: ClusterState, body: c.ChangeVolume, called: str
) -> Iterator[Action]:
    """Yield the actions of a resize, or of a move to another pool or node.

    Only ApplyVolume moves a volume, so a permit for ResizeVolume is not enough for a move. A policy
    that protects a volume by forbidding ResizeVolume also prevents the move. The same holds for a
    change of the deletion protection.
    """
    resource = resource_of(state.volumes[body.name])
    yield Action("VolumeService/ResizeVolume", resource)
    if body.pool is not UNSET or body.deletion_protection is not UNSET or body.node:
        yield Action("VolumeService/ApplyVolume", resource)
    if body.node:
        yield Action("VolumeService/CreateVolume", replace(resource, node=body.node), implied=True)


def _volume_action_builder(method: str) -> Callable[[ClusterState, Any, str], Iterator[Action]]:
    def build(state: ClusterState, body: Any, called: str) -> Iterator[Action]:
        yield Action(method, resource_of(state.volumes[body.name]))

    return build


def backup_actions(state: ClusterState, call: Call) -> Iterator[Action]:
    """Yield the implied actions of a call on backups.

    The call fails if a policy forbids any of these actions. They need no permission of their own.
    The caller's permission for the called method is checked separately, on each VM that was backed
    up.
    """
    request = call.request
    for backup in call.backups or ():
        recorded = backup_resource(backup)
        yield Action(call.method.key, recorded, implied=True)
        if isinstance(request, r.RestoreVmRequest):
            labels = restored_labels(state, request, backup)
            # Changing labels counts as an update. A policy may protect a VM based on its labels,
            # and a restore must not be a way to remove such a label.
            if labels != backup.labels:
                yield Action("VmService/UpdateVm", recorded, implied=True)
        if isinstance(request, r.DeleteVmBackupsRequest) and request.release:
            # A release exempts the backup from the lock that the off-site copy sets.
            copy = replace(CLUSTER, name=backup.store, tenant=backup.tenant)
            yield Action("OffsiteCopyService/SetOffsiteCopy", copy, implied=True)
        if isinstance(request, r.DrillVmBackupRequest):
            yield Action("VmService/RestoreVm", recorded, implied=True)
        reads_files = isinstance(request, r.BrowseVmBackupRequest | r.ReadVmBackupFileRequest)
        if isinstance(
            request, r.RestoreVmDiskRequest | r.BrowseVmBackupRequest | r.ReadVmBackupFileRequest
        ):
            # A volume or file that is restored from a backup holds the VM's data but not the VM's
            # name and labels, so policies no longer protect that data. The call therefore also
            # counts as an export.
            vm = current_vm(state, backup.uuid)
            for resource in (recorded, *(() if vm is None else (resource_of(vm),))):
                yield Action("VmService/RestoreVm", resource, implied=True)
                yield Action("VmService/ExportVm", resource, implied=True)
                if reads_files:
                    yield Action("VmService/CopyFromVm", resource, implied=True)
            if backup.image and not request.disk:
                yield Action(
                    GET_IMAGE, image_resource(state, backup.image, backup.tenant), implied=True
                )


def exported_images(state: ClusterState, request: Value) -> Iterable[Resource]:
    """Yield the images whose content a read-only call returns to the caller."""
    if isinstance(request, r.ExportVmImageRequest):
        yield image_resource(state, f"{request.name}:{request.version}", "")
    if isinstance(request, r.ExportVmRequest) and (vm := state.vm(request.name)) and vm.image:
        yield image_resource(state, vm.image, vm.owner)


_ACTION_BUILDERS: Mapping[type[c.Body], Callable[[ClusterState, Any, str], Iterable[Action]]] = {
    c.CreateVm: _create_vm_actions,
    c.ImportVm: _import_vm_actions,
    c.ChangeVm: _change_vm_actions,
    c.DeleteVm: _delete_vm_actions,
    UndeleteVm: _undelete_vm_actions,
    PurgeDeletedVm: _purge_vm_actions,
    c.BeginMigration: _begin_migration_actions,
    c.BeginPlan: _begin_plan_actions,
    ReturnToOldDisk: _return_actions,
    RebuildVm: _rebuild_actions,
    RecoverVm: _failover_actions,
    DeleteOldDisk: _delete_old_disk_actions,
    c.RevertVm: _revert_vm_actions,
    CancelLiveCopy: _cancel_live_copy_actions,
    ReplaceLostDisk: _replace_lost_disk_actions,
    c.CreateVolume: _create_volume_actions,
    c.ChangeVolume: _change_volume_actions,
    c.DeleteVolume: _volume_action_builder("VolumeService/DeleteVolume"),
    c.PutImage: _put_image_actions,
    c.PlaceImage: _place_image_actions,
    c.DropImage: _drop_image_actions,
    c.PutQuota: _put_quota_actions,
    PutSchedule: _put_schedule_actions,
    PutOffsiteCopy: _put_offsite_copy_actions,
    PutSecurityGroup: _put_security_group_actions,
}
