"""Declares the RPCs for VMs, their consoles, snapshots and volumes."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.deleted_vm import RETENTION_SECONDS_MAX
from blixard.model.errors import invalid
from blixard.model.replicated.snapshots import DESCRIPTION_MAX
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import NO_RULE, Rule, if_given, optional
from blixard.model.syntax.validate import (
    IMAGE_REFERENCE,
    NETWORKS,
    SPEC,
    VM_NAME,
    VOLUME_SIZE,
    line,
)
from blixard.model.vm import WaitCondition
from blixard.model.vm_fields import BY_NAME
from blixard.scheduler.vm.create import check_boot_source
from blixard.scheduler.vm.update import given_fields
from blixard.services.base.pages import PAGE_RULES
from blixard.services.base.rpc import Rpc, bound
from blixard.services.images.catalog import with_catalog_advice
from blixard.services.validation import clone as clone_checks
from blixard.services.validation.fields import (
    DAY_SECONDS,
    DOMAIN_MAX,
    NAME,
    NEW_POWER,
    NODE,
    OWNER,
    SIZE,
    TENANT,
    WAIT_SECONDS_MAX,
    not_paused,
    required,
    seconds,
)
from blixard.services.vm import deleted
from blixard.services.vm.live_copy import cancel_live_copy
from blixard.services.vm.lost_disks import recreate_vm_disk
from blixard.services.vm.rebuild import rebuild_vm
from blixard.services.vm.service import VmService
from blixard.services.vm.snapshots import SnapshotService
from blixard.services.vm.start_without_quorum import start_vm_alone
from blixard.services.vm.user_data import UserDataService
from blixard.services.vm.volumes import VolumeService
from blixard.services.vm.warnings import with_guest_warnings, with_guest_warnings_on_last_item

STOP_SECONDS_MAX = DAY_SECONDS
CONSOLE_TEXT_MAX = 1024
_NEW_OWNER = {"new_tenant": optional(TENANT), "backups_from": optional(TENANT)}
# Each RPC's `check` function validates `spec`, because the spec fields to validate depend on
# `update_mask`.
_SPEC = {
    "spec": NO_RULE._replace(required=True),
    "update_mask": Rule(
        v.mask, {"items": {"type": "string", "enum": sorted(set(BY_NAME) - {"name"})}}
    ),
}
_LABEL_EDITS = {
    "add_labels": SPEC["labels"],
    "remove_labels": Rule(
        lambda keys, field: SPEC["labels"].check(dict.fromkeys(keys, ""), field),
        {"items": {"type": "string", **SPEC["labels"].keywords["propertyNames"]}},
    ),
}
_NEW_VM = {**OWNER, **_SPEC, "power": NEW_POWER}
_STOP = {**NAME, "timeout_seconds": seconds(STOP_SECONDS_MAX)}
_SNAPSHOT = {**NAME, "snapshot": VM_NAME}
_VOLUME = {"name": VM_NAME, "size_mib": VOLUME_SIZE}
_VOLUME_PLACE = {"pool": optional(VM_NAME), "node": optional(VM_NAME)}
# Only the first message of a stream names the VM.
_FIRST_STREAM_ITEM = {"name": Rule(v.vm_name, optional(VM_NAME).keywords)}


def _check_create_vm(request: r.CreateVmRequest) -> None:
    v.vm_spec(request.spec, given_fields(request.spec, ()))
    check_boot_source(request.spec)


def _check_update_vm(request: r.UpdateVmRequest | r.ApplyVmRequest) -> None:
    given = given_fields(request.spec, request.update_mask)
    v.vm_spec(request.spec, given)
    for key in request.remove_labels:
        if key in request.add_labels or ("labels" in given and key in request.spec.labels):
            raise invalid("remove_labels", f"the label {key} cannot be both set and removed")


def _check_apply_vm(request: r.ApplyVmRequest) -> None:
    _check_update_vm(request)
    clone_checks.check_clone_and_rename(request)


def _check_wait_vm(request: r.WaitVmRequest) -> None:
    console = WaitCondition.CONSOLE in request.conditions
    if console != bool(request.console_text):
        raise invalid(
            "console_text",
            "must be used together with the condition 'console': give both or neither",
        )


def _check_apply_volume(request: r.ApplyVolumeRequest) -> None:
    if request.size_mib and request.absent:
        raise invalid("size_mib", "cannot be combined with absent")


_snapshots, _volumes = SnapshotService(), VolumeService()

_DELETED_VM = {**NAME, **OWNER, "uuid": line(36)}

RPCS = (
    Rpc(
        r.BuildUserDataRequest,
        bound(UserDataService, lambda s: s.build_user_data),
        {"salt_source": line(255), "ssh_keys": SPEC["user_data"]},
    ),
    Rpc(
        r.CreateVmRequest,
        bound(VmService, lambda s: with_guest_warnings(with_catalog_advice(s.create_vm))),
        {**OWNER, "spec": _SPEC["spec"], "power": NEW_POWER, "given": _SPEC["update_mask"]},
        check=_check_create_vm,
    ),
    Rpc(
        r.UpdateVmRequest,
        bound(VmService, lambda s: with_guest_warnings(s.update_vm)),
        {**_SPEC, **_NEW_OWNER, **_LABEL_EDITS},
        check=_check_update_vm,
    ),
    Rpc(
        r.ApplyVmRequest,
        bound(VmService, lambda s: with_guest_warnings(with_catalog_advice(s.apply_vm))),
        {
            **OWNER,
            **_NEW_OWNER,
            **_SPEC,
            **_LABEL_EDITS,
            "selector": SPEC["labels"],
            "stop_timeout_seconds": seconds(STOP_SECONDS_MAX),
            "clone_of": optional(VM_NAME),
            "from_snapshot": optional(VM_NAME),
            "new_name": optional(VM_NAME),
        },
        check=_check_apply_vm,
    ),
    Rpc(r.StartVmRequest, bound(VmService, lambda s: s.start_vm), NAME),
    Rpc(r.StopVmRequest, bound(VmService, lambda s: s.stop_vm), _STOP),
    Rpc(r.DeleteVmRequest, bound(VmService, lambda s: s.delete_vm), NAME),
    Rpc(
        r.ListDeletedVmsRequest,
        deleted.list_deleted_vms,
        {**OWNER, **PAGE_RULES, **NODE, "name": optional(VM_NAME)},
    ),
    Rpc(r.UndeleteVmRequest, deleted.undelete_vm, {**_DELETED_VM, "new_name": optional(VM_NAME)}),
    Rpc(r.PurgeDeletedVmRequest, deleted.purge_deleted_vm, _DELETED_VM),
    Rpc(
        r.RebuildVmRequest,
        rebuild_vm,
        {**NAME, "image": IMAGE_REFERENCE, "assumed_disk_mib": optional(VOLUME_SIZE, 0)},
    ),
    Rpc(r.RecreateVmDiskRequest, recreate_vm_disk, {**NAME, "volume": optional(VM_NAME)}),
    Rpc(r.CancelLiveCopyRequest, cancel_live_copy, NAME),
    Rpc(r.GetVmRetentionRequest, deleted.get_vm_retention),
    Rpc(
        r.SetVmRetentionRequest,
        deleted.set_vm_retention,
        {"seconds": seconds(RETENTION_SECONDS_MAX)},
    ),
    Rpc(r.ListVmsRequest, bound(VmService, lambda s: s.list_vms), {**OWNER, **PAGE_RULES}),
    Rpc(r.GetVmStatusRequest, bound(VmService, lambda s: s.get_vm_status), NAME),
    Rpc(
        r.WaitVmRequest,
        bound(VmService, lambda s: s.wait_vm),
        {
            **NAME,
            "timeout_seconds": seconds(WAIT_SECONDS_MAX),
            "conditions": required(
                f"one or more of {', '.join(condition.value for condition in WaitCondition)}",
                minItems=1,
            ),
            "console_text": line(CONSOLE_TEXT_MAX),
        },
        check=_check_wait_vm,
    ),
    Rpc(
        r.ReadVmConsoleRequest,
        bound(VmService, lambda s: s.read_vm_console),
        {**NAME, "tail_bytes": SIZE, "from_byte": SIZE},
    ),
    Rpc(r.PauseVmRequest, bound(VmService, lambda s: s.pause_vm), NAME),
    Rpc(r.ResumeVmRequest, bound(VmService, lambda s: s.resume_vm), NAME),
    Rpc(r.RestartVmRequest, bound(VmService, lambda s: s.restart_vm), _STOP),
    Rpc(r.ResetVmRequest, bound(VmService, lambda s: s.reset_vm), NAME),
    Rpc(
        r.ConsoleInput,
        bound(VmService, lambda s: s.open_vm_console),
        {**_FIRST_STREAM_ITEM, "from_byte": SIZE},
    ),
    Rpc(r.DisplayInput, bound(VmService, lambda s: s.open_vm_display), _FIRST_STREAM_ITEM),
    Rpc(
        r.CloneVmRequest,
        bound(VmService, lambda s: with_guest_warnings(s.clone_vm)),
        {**OWNER, **NAME, **_NEW_VM, "from_snapshot": optional(VM_NAME)},
        check=clone_checks.check_clone_vm,
    ),
    Rpc(r.RenameVmRequest, bound(VmService, lambda s: s.rename_vm), {**NAME, "new_name": VM_NAME}),
    Rpc(
        r.ImportVmRequest,
        bound(VmService, lambda s: with_guest_warnings(s.import_vm)),
        {
            **OWNER,
            "name": optional(VM_NAME),
            **{
                name: if_given(SPEC[name])
                for name in ("vcpus", "memory_mib", "disk_mib", "hostname")
            },
            "networks": NETWORKS,
            "root_disk": line(255),
            "power": NEW_POWER,
        },
    ),
    Rpc(
        r.AdoptVmRequest,
        bound(VmService, lambda s: with_guest_warnings_on_last_item(s.adopt_vm)),
        {
            **OWNER,
            "domain": required(
                "the name of an unmanaged libvirt domain on the node",
                line(DOMAIN_MAX),
                minLength=1,
            ),
            **_NEW_VM,
            "networks": NETWORKS,
        },
        check=clone_checks.check_adopt_vm,
    ),
    Rpc(
        r.CreateVmSnapshotRequest,
        _snapshots.create_vm_snapshot,
        {**_SNAPSHOT, "description": line(DESCRIPTION_MAX)},
    ),
    Rpc(r.DeleteVmSnapshotRequest, _snapshots.delete_vm_snapshot, _SNAPSHOT),
    Rpc(
        r.RevertVmSnapshotRequest,
        _snapshots.revert_vm_snapshot,
        {
            **_SNAPSHOT,
            "power": not_paused(
                "must be running or stopped; omit it to use the power state that the snapshot was "
                "taken in"
            ),
        },
    ),
    Rpc(r.ListVmSnapshotsRequest, _snapshots.list_vm_snapshots, NAME),
    Rpc(
        r.WaitVmSnapshotRequest,
        _snapshots.wait_vm_snapshot,
        {**_SNAPSHOT, "timeout_seconds": seconds(WAIT_SECONDS_MAX)},
    ),
    Rpc(
        r.CreateVolumeRequest,
        _volumes.create_volume,
        {**OWNER, **_VOLUME, **_VOLUME_PLACE},
    ),
    Rpc(r.ResizeVolumeRequest, _volumes.resize_volume, _VOLUME),
    Rpc(r.DeleteVolumeRequest, _volumes.delete_volume, NAME),
    Rpc(
        r.ApplyVolumeRequest,
        _volumes.apply_volume,
        {**OWNER, "name": VM_NAME, "size_mib": optional(VOLUME_SIZE, 0), **_VOLUME_PLACE},
        check=_check_apply_volume,
    ),
    Rpc(
        r.GetVolumeRequest,
        _volumes.get_volume,
        {"name": VM_NAME, "wait_seconds": seconds(WAIT_SECONDS_MAX)},
    ),
    Rpc(r.ListVolumesRequest, _volumes.list_volumes, {**OWNER, **PAGE_RULES}),
    Rpc(r.StartVmAloneRequest, start_vm_alone, NAME),
)
