"""Rules for the progress, the end and the cancellation of a live copy."""

from __future__ import annotations

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.live_copy import (
    CancelLiveCopy,
    FinishLiveCopy,
    LiveCopy,
    ReplacedVm,
    ReportLiveCopy,
)
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.replicated.records import Restoring, VmRecord, VmReport
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, Action, Resource
from blixard.state.backup import restores
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import deletion_protection, lifecycle, permits, retention
from blixard.state.vm.live_copy import backups_in_use
from blixard.state.vm.lost_disks import as_created
from blixard.state.vm.volumes import is_reachable_from

RuleResult = tuple[ClusterState, str]


def check(state: ClusterState, body: c.Body) -> None:
    """Refuse a command that would delete what a live copy has reserved."""
    if isinstance(body, NoteVmBackups) and body.action.startswith("deleted"):
        in_use = backups_in_use(state, body.store).intersection(body.backups)
        if in_use:
            message = f"a live restore is reading backup {min(in_use)}: wait until it finishes"
            raise Refused(
                Code.FAILED_PRECONDITION, message, field="backups", reason=Reason.LIVE_COPY
            )
    if isinstance(body, DropPool | PutPool) and state.level >= ACTIVITIES_LEVEL:
        _check_pool(state, body)


def _check_pool(state: ClusterState, body: DropPool | PutPool) -> None:
    name = body.name if isinstance(body, DropPool) else body.spec.name
    if users := [
        vm.name
        for vm in state.vms.values()
        if name in vm_activities.reserved([vm], Resource.POOL)
        if isinstance(body, DropPool) or not body.spec.includes(vm.node)
    ]:
        message = (
            f"pool {name} holds the earlier disks of VM {min(users)}: wait until the VM's live "
            "restore has finished"
        )
        raise Refused(Code.FAILED_PRECONDITION, message, field="name", reason=Reason.LIVE_COPY)


def as_replaced(state: ClusterState, vm: VmRecord, volume_uuids: tuple[str, ...]) -> ReplacedVm:
    """Return what a cancellation needs to bring back a VM and the volumes with these UUIDs."""
    volumes = (state.volumes[disk.volume] for disk in vm.spec.disks)
    return ReplacedVm(
        record=msgspec.msgpack.encode(vm),
        images=tuple(image for image in vm.images if image[0] in state.images),
        pool=vm.location.pool,
        volumes=tuple(volume for volume in volumes if volume.uuid in volume_uuids),
    )


def replaced_record(vm: VmRecord) -> VmRecord | None:
    """Return the record that the cancellation of the VM's live restore would bring back."""
    replaced = vm.live_copy.replaced if vm.live_copy else None
    return None if replaced is None else msgspec.msgpack.decode(replaced.record, type=VmRecord)


def report(state: ClusterState, command: c.Command, body: ReportLiveCopy) -> RuleResult:
    """Record the progress."""
    vm, copy = _require_copy(state, body.uuid, body.id)
    return vm_table.put(state, replace(vm, live_copy=replace(copy, status=body.status))), vm.uuid


def finish(state: ClusterState, command: c.Command, body: FinishLiveCopy) -> RuleResult:
    """End the copy. The new revisions make the node resume the work that was waiting."""
    vm, copy = _require_copy(state, body.uuid, body.id)
    volumes = state.volumes
    for old in filter(None, map(volumes.get, copy.volumes)):
        volumes = volumes.insert(old.name, replace(as_created(old), revision=old.revision + 1))
    finished = replace(vm, live_copy=UNSET, revision=vm.revision + 1)
    return vm_table.put(replace(state, volumes=volumes), finished), vm.uuid


def cancel(state: ClusterState, command: c.Command, body: CancelLiveCopy) -> RuleResult:
    """Delete a new VM, or restore a replaced VM from the files that its node has kept."""
    vm, copy = _require_copy(state, body.uuid, body.id)
    volumes = list(filter(None, map(state.volumes.get, copy.volumes)))
    deletion_protection.check([vm], "name")
    deletion_protection.check(volumes, "name")
    vm_activities.check(state, vm, Action.DELETE, ignoring=CHECKED_FIRST)
    if copy.replaced is None and not copy.is_takeover:
        deleting = replace(vm, deleting=True, stop_force=True, revision=vm.revision + 1)
        return vm_table.put(state, deleting), vm.uuid
    vm_activities.check(state, vm, Action.UNDO_LIVE_RESTORE)
    discarded = tuple(volume.uuid for volume in volumes)
    # After a takeover, the earlier disks are on another host. The VM stays, with lost disks.
    replaced = copy.replaced or as_replaced(state, vm, discarded)
    state, earlier = without_copy(state, vm, replaced)
    restoring = Restoring(copy.replaced_id, store="", backup="", volumes=discarded)
    returning = replace(_returning(state, earlier, vm.name), restoring=restoring)
    if body.settings is not UNSET:
        returning = retention.with_settings(state, returning, vm.name, body.settings)
        returning = replace(returning, platform=vm.platform)  # The earlier baseline may be gone.
    is_placed = command.level >= ACTIVITIES_LEVEL
    state, _ = lifecycle.create(state, command, c.CreateVm(vm=returning), is_placed=is_placed)
    state = restores.inherit_revisions(state, vm)
    returned = retention.with_known_damage(state, state.vms[vm.uuid], earlier)
    return vm_table.put(state, returned), vm.uuid


def without_copy(
    state: ClusterState, vm: VmRecord, replaced: ReplacedVm
) -> tuple[ClusterState, VmRecord]:
    """Return the state without the VM but with the replaced volumes, and the replaced record."""
    assert vm.live_copy is not UNSET
    copied = filter(None, map(state.volumes.get, vm.live_copy.volumes))
    state = restores.without_vm(state, vm, tuple(volume.uuid for volume in copied))
    for volume in replaced.volumes:
        kept = replace(as_created(volume), revision=volume.revision + 1)
        state = replace(state, volumes=state.volumes.insert(kept.name, kept))
    return state, msgspec.msgpack.decode(replaced.record, type=VmRecord)


def _returning(state: ClusterState, vm: VmRecord, name: str) -> VmRecord:
    """Return a replaced VM as a new, stopped VM, without the volumes that are no longer free."""
    disks = tuple(
        replace(disk, size_mib=volume.size_mib)
        for disk in vm.spec.disks
        if (volume := state.volumes.get(disk.volume)) and volume.owner == vm.owner
        if not (volume.deleting or state.vm_by_volume(volume.name))
        if is_reachable_from(state, volume, vm.node)
    )
    return replace(
        retention.at_rest(vm, state.level),
        name=name,
        spec=replace(vm.spec, name=name, disks=disks),
        report=VmReport(),
        live_copy=UNSET,
    )


def _require_copy(state: ClusterState, uuid: str, id_: str) -> tuple[VmRecord, LiveCopy]:
    vm = permits.require_vm(state, uuid)
    if vm.live_copy is UNSET or vm.live_copy.id != id_ or vm.deleting:
        raise Refused(Code.CONFLICT, f"the live copy of VM {vm.name} has ended")
    return vm, vm.live_copy


def audit_fields(
    before: ClusterState, command: c.Command, body: FinishLiveCopy | CancelLiveCopy
) -> tuple[str, ...]:
    """Return the audit fields: how the copy has ended."""
    return ("live_copy=" + ("cancelled" if isinstance(body, CancelLiveCopy) else "completed"),)
