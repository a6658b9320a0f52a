"""Determines the resources that a call refers to, and the tenant of new resources. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, invalid
from blixard.model.operation import OperationKind, OperationRecord
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.tenant import DEFAULT
from blixard.model.vm import VmSpec
from blixard.model.vm_backup import VmBackup
from blixard.model.volume import VolumeRecord
from blixard.scheduler.vm.disks import find_image
from blixard.schema.methods import Effect, ResourceKind
from blixard.security.policy import CLUSTER, Resource
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.state.cluster import ClusterState
from blixard.state.vm import retention

Record = VmRecord | ImageRecord | VolumeRecord
SUBJECT_FIELD = "name"


def call_resources(call: Call, state: ClusterState) -> tuple[Resource, ...]:
    """Return the resources on which the caller needs permission.

    These are the resource that the request names, the source VM of a clone, and newly attached
    volumes. If the request transfers the resource to another tenant, the resource is included
    twice: once with the old tenant and once with the new tenant.

    :param state: the state, scoped to the caller's tenants.
    """
    if call.backups:
        return tuple(
            dict.fromkeys(_backup_or_vm_resource(state, backup) for backup in call.backups)
        )
    if (node := _call_node(call, state)) is not None:
        return (replace(CLUSTER, node=node),)
    if call.method.resource is ResourceKind.SCHEDULE:
        return (_schedule_resource(call, state),)
    if call.method.resource is ResourceKind.SECURITY_GROUP:
        return (_security_group_resource(call, state),)
    find = _FINDERS.get(call.method.resource)
    if find is None or names_offsite_run(call, state):
        return _CLUSTER
    kind, name, record = find(state, call.request)
    requested_tenant = getattr(call.request, "tenant", "")
    if record is None and (operation := _named_operation(call, state)) is not None:
        requested_tenant = operation.owner  # the operation's VM was deleted
    if record is None and (backup_operation := _named_backup_operation(call, state)) is not None:
        requested_tenant = backup_operation.tenant
    volumes = _newly_attached_volumes(state, call.request, record)
    if record is None and (source := _clone_source(state, call.request)) is not None:
        labels = _request_labels(call.request) or policy_labels(source.spec.labels)
        clone = replace(
            resource_of(source), name=name, tenant=requested_tenant or source.owner, labels=labels
        )
        return resource_of(source), clone, *volumes
    if record is None:
        new = call.method.effect is Effect.REPLICATED and not requested_tenant
        tenant = default_tenant(call.principal) if new else requested_tenant
        node, labels = getattr(call.request, "on_node", ""), _request_labels(call.request)
        return Resource(kind=kind, name=name, tenant=tenant, node=node, labels=labels), *volumes
    resource = resource_of(record)
    parties = {getattr(call.request, field, "") for field in ("new_tenant", "backups_from")}
    if others := sorted(parties - {"", resource.tenant}):
        return resource, *(replace(resource, tenant=tenant) for tenant in others), *volumes
    if not requested_tenant or requested_tenant == resource.tenant or kind != "image":
        return resource, *volumes
    return resource, Resource(kind=kind, name=name, tenant=requested_tenant)


def _call_node(call: Call, state: ClusterState) -> str | None:
    """Return the node that a call refers to, directly or via a multi-VM operation, or None."""
    request: Any = call.request
    if call.method.resource is ResourceKind.NODE:
        return str(request.name)
    operation = _named_operation(call, state)
    if operation is None or operation.plan is UNSET:
        return None
    return operation.source or operation.target


def _named_operation(call: Call, state: ClusterState) -> OperationRecord | None:
    if call.method.resource is not ResourceKind.OPERATION:
        return None
    return state.operations.get(getattr(call.request, "id", ""))


def _named_backup_operation(call: Call, state: ClusterState) -> BackupOperationRecord | None:
    if call.method.resource is not ResourceKind.OPERATION:
        return None
    return state.backup_operations.get(getattr(call.request, "id", ""))


def names_offsite_run(call: Call, state: ClusterState) -> bool:
    """Return whether the call is about an operation that is the run of an off-site copy."""
    operation = _named_backup_operation(call, state)
    return operation is not None and operation.kind is OperationKind.OFFSITE_COPY


def needs_backup_lookup(call: Call, state: ClusterState) -> bool:
    """Return whether the call's resource is unknown until its handler has read the backup store.

    This is the case if the request gives backup IDs, or a name that no VM currently has.
    """
    request: Any = call.request
    if call.backups is not None or call.method.resource is not ResourceKind.BACKUPS:
        return False
    tenants = call.principal.tenants
    if tenants and getattr(request, "tenant", "") not in {"", *tenants}:
        # The request names a tenant outside the caller's scope, so the call is denied whatever the
        # store contains.
        return False
    ids = getattr(request, "backups", ()) or getattr(request, "backup", "")
    return bool(ids) or (bool(request.name) and state.vm(request.name) is None)


def backup_resource(backup: VmBackup) -> Resource:
    """Return the policy resource for a VM as it was when the backup was taken."""
    return Resource("vm", backup.name, backup.tenant, backup.node, policy_labels(backup.labels))


def current_vm(state: ClusterState, uuid: str) -> VmRecord | None:
    """Return the VM with a UUID, or None if it is deleted or hidden from the caller."""
    vm = state.vms.get(uuid)
    return None if vm is None else state.vm(vm.name)


def _backup_or_vm_resource(state: ClusterState, backup: VmBackup) -> Resource:
    """Return the resource to authorize for a backup.

    That is the backup's VM as it is now. If the VM is deleted or hidden from the caller, the
    resource is the VM as it was when the backup was taken.
    """
    vm = current_vm(state, backup.uuid)
    return backup_resource(backup) if vm is None else resource_of(vm)


def audit_resource(call: Call, state: ClusterState) -> Resource | None:
    """Return the existing resource that a call refers to, for the audit log, or None."""
    if call.backups:
        backup = call.backups[0]
        resource = _backup_or_vm_resource(state, backup)
        return resource if backup.tenant in {"", resource.tenant} else backup_resource(backup)
    if call.method.resource is ResourceKind.SCHEDULE:
        schedule = _schedule_resource(call, state)
        return replace(schedule, kind="schedule") if schedule.name in state.schedules else None
    if call.method.resource is ResourceKind.SECURITY_GROUP:
        group = replace(_security_group_resource(call, state), kind="security-group")
        return group if group.name in state.security_groups else None
    record = named_records(call, state).get(SUBJECT_FIELD)
    return None if record is None else resource_of(record)


def _schedule_resource(call: Call, state: ClusterState) -> Resource:
    """Return a schedule's policy resource: `CLUSTER`, with `name` and `tenant` filled in."""
    request: Any = call.request
    name = getattr(getattr(request, "spec", request), "name", "")
    if (schedule := state.schedules.get(name)) is not None:
        return replace(CLUSTER, name=name, tenant=schedule.tenant)
    caller_tenant = default_tenant(call.principal) if call.principal.tenants else ""
    return replace(CLUSTER, name=name, tenant=getattr(request, "tenant", "") or caller_tenant)


def _security_group_resource(call: Call, state: ClusterState) -> Resource:
    """Return a group's policy resource: `CLUSTER`, with `name` and `tenant` filled in."""
    request: Any = call.request
    name = getattr(getattr(request, "spec", request), "name", "")
    if (group := state.security_groups.get(name)) is not None:
        return replace(CLUSTER, name=name, tenant=group.tenant)
    caller_tenant = default_tenant(call.principal) if name else ""
    return replace(CLUSTER, name=name, tenant=getattr(request, "tenant", "") or caller_tenant)


def resource_of(record: Record) -> Resource:
    """Return the policy resource for a VM, image or volume."""
    if isinstance(record, ImageRecord):
        return Resource(kind="image", name=record.key, tenant=record.owner)
    if isinstance(record, VolumeRecord):
        return Resource(kind="volume", name=record.name, tenant=record.owner, node=record.node)
    if drill := record.drill:  # The temporary VM holds the data of the VM that was backed up.
        return Resource("vm", drill.name, record.owner, record.node, policy_labels(drill.labels))
    return Resource(
        kind="vm",
        name=record.name,
        tenant=record.owner,
        node=record.node,
        labels=policy_labels(record.spec.labels),
    )


def policy_labels(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return labels in the form that policies use: sorted `key=value` strings."""
    return tuple(sorted(map("=".join, labels.items()))) if labels else ()


def _request_labels(request: Any) -> tuple[str, ...]:
    spec = getattr(request, "spec", None)
    added = getattr(request, "add_labels", {})
    return policy_labels(spec.labels | added) if isinstance(spec, VmSpec) else ()


def default_tenant(principal: Principal) -> str:
    """Return the principal's default tenant for new resources, or '' if that is ambiguous."""
    if not principal.tenants or DEFAULT in principal.tenants:
        return DEFAULT
    return principal.tenants[0] if len(principal.tenants) == 1 else ""


def subject_record(call: Call, state: ClusterState) -> Record | None:
    """Return the existing VM, image or volume that a call acts on, or None."""
    find = _FINDERS.get(call.method.resource)
    return None if find is None else find(state, call.request)[2]


def new_owner(principal: Principal, requested: str) -> str:
    """Return a new resource's tenant.

    :raises BlixardError: INVALID_ARGUMENT if the caller has several tenants and named none.
    """
    if tenant := requested or default_tenant(principal):
        return tenant
    raise invalid("tenant", f"missing: one of {', '.join(principal.tenants)}")


def _find_vm(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    fields = request.__struct_fields__
    if "vm_name" in fields:
        return "vm", request.vm_name, state.vm(request.vm_name)
    name = request.spec.name if "spec" in fields else request.name if "name" in fields else ""
    vm = state.vm(name) if name else None
    if vm is None and isinstance(request, r.ApplyVmRequest) and request.new_name:
        vm = state.vm(request.new_name)  # already renamed
    return "vm", name if vm is None else vm.name, vm


def _find_deleted_vm(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    uuid = getattr(request, "uuid", "")
    found = retention.find(state, request.name, uuid, request.tenant) if request.name else []
    return "vm", request.name, found[0].vm if len(found) == 1 else None


def _clone_source(state: ClusterState, request: Any) -> VmRecord | None:
    """Return the source VM of a clone request."""
    if isinstance(request, r.CloneVmRequest):
        return state.vm(request.name)
    return state.vm(request.clone_of) if isinstance(request, r.ApplyVmRequest) else None


def _newly_attached_volumes(
    state: ClusterState, request: Any, record: Record | None
) -> tuple[Resource, ...]:
    """Return the existing volumes that the request newly attaches to a VM."""
    spec = getattr(request, "spec", None)
    if not isinstance(spec, VmSpec) or not spec.disks:
        return ()
    attached = (
        {disk.volume for disk in record.spec.disks} if isinstance(record, VmRecord) else set()
    )
    named = {disk.volume: state.volumes.get(disk.volume) for disk in spec.disks}
    return tuple(
        resource_of(volume)
        for name, volume in named.items()
        if volume is not None and name not in attached
    )


def _requested_spec(call: Call) -> object:
    if isinstance(call.request, r.RebuildVmRequest):
        return VmSpec(image=call.request.image)
    return getattr(call.request, "spec", None)


def images_used(call: Call, state: ClusterState) -> tuple[Resource, ...]:
    """Return the images that the request newly uses as a VM's base image or in a CD-ROM drive."""
    spec = _requested_spec(call)
    if call.method.resource is not ResourceKind.VM or not isinstance(spec, VmSpec):
        return ()
    _, _, record = _find_vm(state, call.request)
    source = _clone_source(state, call.request)
    existing = record or source
    requested_tenant = getattr(call.request, "tenant", "")
    tenant = requested_tenant or (
        default_tenant(call.principal) if existing is None else existing.owner
    )
    in_use: set[str] = set()
    if isinstance(record, VmRecord):
        in_use = {record.image, record.spec.cdrom, record.spec.drivers}
    images = []
    for reference in filter(None, (spec.image, spec.cdrom, spec.drivers)):
        with suppress(BlixardError):  # the handler reports an invalid reference
            image = find_image(state, reference, "spec", tenant)
            if image.key not in in_use:
                images.append(resource_of(image))
    return tuple(images)


def named_records(call: Call, state: ClusterState) -> dict[str, Record]:
    """Return the existing records that a call names, by request field.

    The key `SUBJECT_FIELD` holds the record that the call acts on.
    """
    find = _FINDERS.get(call.method.resource)
    if find is None:
        return {}
    records: dict[str, Record | None] = {SUBJECT_FIELD: find(state, call.request)[2]}
    if call.method.resource is ResourceKind.VM:
        records["clone_of"] = _clone_source(state, call.request)
        spec = _requested_spec(call)
        if isinstance(spec, VmSpec):
            records |= {
                f"disk {disk.volume}": state.volumes.get(disk.volume) for disk in spec.disks
            }
            for field in ("image", "cdrom", "drivers"):
                with suppress(BlixardError):  # no such image
                    records[field] = find_image(state, getattr(spec, field), "spec", "")
    return {part: record for part, record in records.items() if record is not None}


def record_name(record: Record) -> str:
    """Return the user-visible name of a record."""
    return record.key if isinstance(record, ImageRecord) else record.name


def uses_node_ssh_key(request: Any) -> bool:
    """Return whether the request fetches an image with the node's own SSH key.

    That key may give access to files that the caller could not read otherwise.
    """
    return isinstance(request, r.FetchVmImageRequest) and request.url.lower().startswith("sftp:")


def _find_operation_vm(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    """Return the VM of an operation, which is the resource to authorize."""
    if (backup_operation := state.backup_operations.get(getattr(request, "id", ""))) is not None:
        # A copy that is being restored does not exist yet, so the backup's VM stands for it.
        vm = state.vm(backup_operation.name) or current_vm(state, backup_operation.vm)
        is_same_tenant = vm is not None and vm.owner == backup_operation.tenant
        return "vm", backup_operation.name, vm if is_same_tenant else None
    operation = state.operations.get(getattr(request, "id", ""))
    return (
        ("vm", "", None)
        if operation is None
        else ("vm", operation.name, state.vms.get(operation.vm))
    )


def _find_volume(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    name = request.name if "name" in request.__struct_fields__ else ""
    return "volume", name, state.volumes.get(name)


def _find_image(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    record: ImageRecord | None
    if request.name and request.version:
        record = state.images.get(f"{request.name}:{request.version}")
    elif request.name:
        record = state.newest_image(request.name)
    else:
        record = state.image_by_content(getattr(request, "sha256", ""))
    return "image", request.name if record is None else record.key, record


def _image_list(state: ClusterState, request: Any) -> tuple[str, str, Record | None]:
    return "image", getattr(request, "name", ""), None


_CLUSTER = (CLUSTER,)
_FINDERS: Mapping[ResourceKind, Callable[[ClusterState, Any], tuple[str, str, Record | None]]] = {
    ResourceKind.VM: _find_vm,
    ResourceKind.DELETED_VM: _find_deleted_vm,
    ResourceKind.BACKUPS: _find_vm,
    ResourceKind.VOLUME: _find_volume,
    ResourceKind.IMAGE: _find_image,
    ResourceKind.IMAGE_LIST: _image_list,
    ResourceKind.OPERATION: _find_operation_vm,
}
