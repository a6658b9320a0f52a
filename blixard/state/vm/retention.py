"""Rules for retaining and purging deleted VMs. `blixard.state.undelete` brings a VM back.

A deleted VM keeps its UUID, its files and its images. Its name, addresses, ports and volumes are
free for other VMs.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.machine_layout import with_new_macs
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import (
    DeletedVmRecord,
    PurgeDeletedVm,
    RemoveDeletedVm,
    RetainVm,
    SetVmRetention,
    UndeleteVm,
)
from blixard.model.replicated.live_copy import ReturningSettings
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import Power, SnapshotState
from blixard.model.vm_recovery import OldDiskCause, OldDiskRecord, RecoveryRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import (
    RELEASE_0_20_LEVEL,
    RETAINED_DAMAGE_LEVEL,
    RETAINED_SNAPSHOTS_LEVEL,
)
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits
from blixard.state.vm.verification import lasting_verdict

RuleResult = tuple[ClusterState, str]


def set_retention(state: ClusterState, command: c.Command, body: SetVmRetention) -> RuleResult:
    """Set the retention for later deletions. VMs that are already deleted keep their expiry."""
    if body.before is not UNSET and body.before != state.vm_retention_seconds:
        raise Refused(Code.CONFLICT, "the retention was changed concurrently")
    return replace(state, vm_retention_seconds=body.seconds), ""


def seconds_for(state: ClusterState, vm: VmRecord) -> int | UnsetType:
    """Return how long a VM is retained if it is deleted now.

    An unfinished clone or live copy has no disk, and the temporary VM of a restore drill has no
    data of its own.
    """
    if vm.deleting:
        return vm.retention_seconds
    return UNSET if vm.clone_of or vm.drill or vm.live_copy else state.vm_retention_seconds or UNSET


def retained_snapshots(vm: VmRecord, level: int) -> tuple[SnapshotRecord, ...]:
    """Return the snapshots that outlast the VM's deletion.

    Snapshots are also stored in the VM's volumes, which other VMs can attach after the deletion.
    A snapshot that includes a volume is therefore not retained.
    """
    volumes = {disk.volume for disk in vm.spec.disks}
    if volumes and level < RETAINED_SNAPSHOTS_LEVEL:
        return ()
    return tuple(
        snapshot
        for snapshot in vm.kept_snapshots
        if snapshot.state is SnapshotState.READY
        and volumes.issubset(vm.snapshot_scope(snapshot.name).later_volumes)
    )


def find(
    state: ClusterState, name: str = "", uuid: str = "", tenant: str = ""
) -> list[DeletedVmRecord]:
    """Return the visible deleted VMs that match all filters, and those about to be retained."""
    existing = filter(None, [state.vm(name)]) if name else state.visible_vms()
    pending = (DeletedVmRecord(vm=vm) for vm in existing if vm.retention_seconds)
    return [
        deleted
        for deleted in (*state.deleted_vms.values(), *pending)
        if name in {"", deleted.vm.name}
        and uuid in {"", deleted.vm.uuid}
        and tenant in {"", deleted.vm.owner}
    ]


def vm_of(state: ClusterState, uuid: str) -> VmRecord | None:
    """Return the record of an existing or a deleted VM."""
    deleted = state.deleted_vms.get(uuid)
    return state.vms.get(uuid) if deleted is None else deleted.vm


def retain(state: ClusterState, command: c.Command, body: RetainVm) -> RuleResult:
    """Move the record of a VM that its node has deleted to the deleted VMs."""
    vm = permits.require_vm(state, body.uuid)
    if not vm.retention_seconds:
        raise Refused(Code.CONFLICT, f"VM {vm.name} is not to be retained")
    deleted = DeletedVmRecord(
        vm=with_known_damage(state, at_rest(vm, state.level), vm),
        deleted_at_ms=state.clock_ms,
        expires_at_ms=state.clock_ms + vm.retention_seconds * 1000,
        size_bytes=body.size_bytes,
        volumes={
            disk.volume: state.volumes[disk.volume].uuid
            for disk in vm.spec.disks
            if disk.volume in state.volumes
        },
    )
    return _put(vm_table.remove(state, vm), deleted), vm.uuid


def at_rest(vm: VmRecord, level: int) -> VmRecord:
    """Return the record of a stopped VM that has no domain, no replicas and no pending request."""
    snapshots, scopes = retained_snapshots(vm, level), vm.snapshot_scopes
    if vm.spec.disks:
        scopes = {name: vm.snapshot_scope(name) for name in sorted(s.name for s in snapshots)}
    return replace(
        vm,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        power=Power.STOPPED,
        # A power generation must not repeat: a snapshot can hold the mark of a failed revert.
        report=VmReport(power_generation=vm.power_generation),
        snapshots=snapshots or UNSET,
        snapshot_scopes=scopes if snapshots else UNSET,
        disk_damage=tuple(damage for damage in vm.disk_damage or () if not damage.volume) or UNSET,
        deleting=False,
        stop_force=False,
        stop_timeout_seconds=0,
        retention_seconds=UNSET,
        action=UNSET,
        revert=UNSET,
        detaching=UNSET,
        moving=UNSET,
        clone_target=UNSET,
        standbys=UNSET,
        diverged_replicas=UNSET,
        recovery=UNSET,
        armed_epoch=UNSET,
        crash=UNSET,
        handover=UNSET,
        failover_attempt=UNSET,
        live_change=UNSET,
        awaited_addresses=UNSET,
    )


def with_settings(
    state: ClusterState, vm: VmRecord, name: str, settings: UndeleteVm | ReturningSettings
) -> VmRecord:
    """Return a deleted or replaced VM with the settings that were planned for its return."""
    spec = replace(
        vm.spec,
        name=name,
        nics=settings.nics,
        network_config=settings.network_config,
        security_groups=settings.security_groups,
        disks=settings.disks,
    )
    home = vm.home if vm.home and vm.home in state.nodes else UNSET
    layout = with_new_macs(vm.layout, vm.spec.nics, spec.nics) if vm.layout else UNSET
    return replace(vm, name=name, spec=spec, home=home, layout=layout)


def with_known_damage(state: ClusterState, retained: VmRecord, vm: VmRecord) -> VmRecord:
    """Keep the damage of `vm`. An undeleted VM would otherwise replicate it as good data."""
    if state.level < RETAINED_DAMAGE_LEVEL:
        return retained
    verdict = lasting_verdict(vm, "the VM was deleted before its disks were verified")
    if vm.recovery and verdict:
        recovery = replace(vm.recovery, verification=verdict, detached_volumes=UNSET)
        retained = replace(retained, recovery=recovery)
    return replace(retained, disk_damage=vm.disk_damage, rollback=vm.rollback)


def purge(state: ClusterState, command: c.Command, body: PurgeDeletedVm) -> RuleResult:
    """Mark a deleted VM for removal, or cancel the retention of a VM that is being deleted."""
    vm = vm_of(state, body.uuid)
    if vm is None or vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, "the deleted VM was changed concurrently")
    vm = replace(vm, retention_seconds=UNSET, revision=vm.revision + 1)
    if (deleted := state.deleted_vms.get(vm.uuid)) is None:
        return vm_table.put(state, vm), vm.uuid
    return _put(state, replace(deleted, vm=vm, purging=True)), vm.uuid


def check_proposer(state: ClusterState, command: c.Command, body: RemoveDeletedVm) -> None:
    """Refuse a report about the files of another node."""
    deleted = state.deleted_vms.get(body.uuid)
    if deleted is not None and deleted.vm.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own files")


def remove(state: ClusterState, command: c.Command, body: RemoveDeletedVm) -> RuleResult:
    """Remove the record of a deleted VM whose files are gone."""
    deleted = state.deleted_vms.get(body.uuid)
    if deleted is None or not deleted.purging:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {body.uuid} is not being purged")
    return without_record(without_replaced_disks(state, deleted.vm), body.uuid), body.uuid


def without_replaced_disks(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Delete the disks that the requests of a permanently deleted VM have replaced."""
    if state.level < RELEASE_0_20_LEVEL:
        return state
    table = state.old_disks
    for key, disk in state.old_disks.items():
        if is_deleted_with(state, disk, vm):
            table = table.insert(key, replace(disk, deleting=True))
    return replace(state, old_disks=table)


def is_deleted_with(state: ClusterState, disk: OldDiskRecord, vm: VmRecord) -> bool:
    """Return whether the permanent deletion of a VM also deletes an old disk."""
    was_requested = bool(disk.expires_at_ms) or disk.cause is OldDiskCause.REBUILD
    is_own = (disk.vm, disk.owner) == (vm.uuid, vm.owner)
    return state.level >= RELEASE_0_20_LEVEL and is_own and was_requested


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Give a removed node's deleted VMs on shared pools to other nodes, and forget the rest."""
    for deleted in tuple(state.deleted_vms.values()):
        vm = deleted.vm
        if vm.node != node:
            continue
        pool = state.pools.get(vm.location.pool) if vm.location.is_shared else None
        others = [other for other in (pool.verified if pool else ()) if other != node]
        if not others:
            state = without_record(state, vm.uuid)
            continue
        # If the VM is undeleted, the new node takes the disk over as it would after a failover.
        epoch, now_ms = vm.permit_epoch + 1, state.clock_ms
        takeover = RecoveryRecord(
            source=node, epoch=epoch, at_ms=now_ms, copy_at_ms=now_ms, awaits_takeover=True
        )
        vm = replace(vm, node=others[0], epoch=epoch, recovery=takeover, revision=vm.revision + 1)
        state = _put(state, replace(deleted, vm=vm))
    return state


def without_record(state: ClusterState, uuid: str) -> ClusterState:
    """Return the state without a deleted VM."""
    return replace(state, deleted_vms=state.deleted_vms.remove(uuid))


def _put(state: ClusterState, deleted: DeletedVmRecord) -> ClusterState:
    return replace(state, deleted_vms=state.deleted_vms.insert(deleted.vm.uuid, deleted))


def audit_resource(
    before: ClusterState, body: UndeleteVm | PurgeDeletedVm | RemoveDeletedVm
) -> str:
    """Return the resource name for the audit log."""
    vm = vm_of(before, body.uuid)
    return f"vm/{body.uuid if vm is None else vm.name}"


def audit_fields(
    before: ClusterState,
    command: c.Command,
    body: SetVmRetention | RetainVm | UndeleteVm | PurgeDeletedVm | RemoveDeletedVm,
) -> tuple[str, ...]:
    """Return the audit fields. The UUID tells deleted VMs with the same name apart."""
    match body:
        case SetVmRetention():
            return (f"seconds={body.seconds}",)
        case RetainVm():
            return ("retained", f"uuid={body.uuid}")
        case UndeleteVm():
            return ("undeleted", f"uuid={body.uuid}", f"as={body.name}")
        case PurgeDeletedVm():
            return ("expired" if body.expired else "purged", f"uuid={body.uuid}")
        case RemoveDeletedVm():
            return (f"uuid={body.uuid}",)
