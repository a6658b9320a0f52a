"""Has the rules that record a VM's marked disks, and the disks that have gone back in time.

A rollback counts as disk damage, so everything that protects the other copies of a damaged disk
also applies. See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

from collections.abc import Container
from datetime import UTC, datetime

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.rollbacks import (
    Captures,
    KeepRolledBackDisks,
    MarkedDisk,
    RecordCaptures,
    ReportRollback,
    ReportUnknownAges,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import StoredDisk, disks_of
from blixard.state.tables import vms as vm_table
from blixard.state.vm import generation_id, permits

RuleResult = tuple[ClusterState, str]


def rolled_back_disks(vm: VmRecord) -> tuple[DiskDamageRecord, ...]:
    """Return the rolled-back disks that the VM has now, as damage."""
    if vm.rollback is UNSET:
        return ()
    attached = {"", *(disk.volume for disk in vm.spec.disks)}
    return tuple(
        DiskDamageRecord(volume=name, problem="has gone back in time")
        for name in vm.rollback.volumes
        if name in attached
    )


def markable_disks(state: ClusterState, vm: VmRecord) -> dict[MarkedDisk, StoredDisk]:
    """Return the VM's disks that are files. An RBD image has no storage that rolls back with it."""
    return {
        MarkedDisk(disk.ref.uuid, disk.location.pool, disk.location.turn): disk
        for disk in disks_of(state, vm)
        if capabilities_of(state, disk.location.pool).files
    }


def marked_disks(state: ClusterState, vm: VmRecord) -> list[StoredDisk]:
    """Return the VM's disks that must have a marker."""
    if vm.captures is UNSET or vm.captures.epoch != vm.permit_epoch:
        return []
    return [disk for place, disk in markable_disks(state, vm).items() if place in vm.captures.disks]


def newest_replica_ms(vm: VmRecord) -> int:
    """Return the time of the newest replica that was taken under the current run permit, or 0."""
    own = (kept for kept in vm.kept_standbys if kept.is_whole and kept.epoch == vm.permit_epoch)
    return max((replica.taken_at_ms for replica in own), default=0)


def without_disks(vm: VmRecord, uuids: Container[str], volumes: Container[str]) -> VmRecord:
    """Return the VM without the markers and the rollback of disks that are gone."""
    if vm.captures:
        marked = tuple(disk for disk in vm.captures.disks if disk.uuid not in uuids)
        vm = replace(vm, captures=replace(vm.captures, disks=marked))
    if vm.rollback:
        names = tuple(name for name in vm.rollback.volumes if name not in volumes)
        vm = replace(vm, rollback=replace(vm.rollback, volumes=names) if names else UNSET)
    return vm


def record_captures(state: ClusterState, command: c.Command, body: RecordCaptures) -> RuleResult:
    """Record the markers, if the node still has the run permit."""
    vm = permits.require_vm(state, body.uuid)
    if body.captures.epoch != vm.permit_epoch:
        raise Refused(Code.CONFLICT, f"the run permit of VM {vm.name} has changed")
    return vm_table.put(state, replace(vm, captures=body.captures)), vm.uuid


def report(state: ClusterState, command: c.Command, body: ReportRollback) -> RuleResult:
    """Record a rollback or its end."""
    vm = require_checked_vm(state, body)
    return vm_table.put(state, replace(vm, rollback=body.rollback or UNSET)), vm.uuid


def require_checked_vm(state: ClusterState, body: ReportRollback | ReportUnknownAges) -> VmRecord:
    """Return the VM of a report, unless its disks were replaced or moved during the check."""
    vm = permits.require_vm(state, body.uuid)
    if body.revision != vm.revision or body.disks != tuple(markable_disks(state, vm)):
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    return vm


def keep(state: ClusterState, command: c.Command, body: KeepRolledBackDisks) -> RuleResult:
    """Accept the rolled-back disks. Their node then writes new markers."""
    vm = permits.require_vm(state, body.uuid)
    if not rolled_back_disks(vm):
        raise Refused(Code.FAILED_PRECONDITION, f"the disks of VM {vm.name} are not rolled back")
    kept = replace(
        generation_id.renewed_for_revert(state, vm),
        revision=vm.revision + 1,
        captures=Captures(vm.permit_epoch),
        rollback=UNSET,
    )
    return vm_table.put(state, kept), vm.uuid


def report_audit_fields(
    before: ClusterState, command: c.Command, body: ReportRollback
) -> tuple[str, ...]:
    """Return the audit fields: the rolled-back disks."""
    volumes = body.rollback.volumes if body.rollback else ()
    names = (f"volume/{name}" if name else "root" for name in volumes)
    return (f"rolled_back={','.join(names) or 'none'}",)


def keep_audit_fields(
    before: ClusterState, command: c.Command, body: KeepRolledBackDisks
) -> tuple[str, ...]:
    """Return the audit fields: the time of the newest capture that is given up."""
    vm = before.vms.get(body.uuid)
    if vm is None or vm.rollback is UNSET:
        return ("kept_disks",)
    given_up = datetime.fromtimestamp(vm.rollback.expected_ms // 1000, UTC)
    return ("kept_disks", f"newer_copy_of={given_up:%Y-%m-%dT%H:%M:%SZ}")
