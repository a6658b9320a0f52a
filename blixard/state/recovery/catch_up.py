"""Applies the verdicts of `blixard.scheduler.recovery.catch_up`, and records finished scans."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUp, FinishScan, RecordOrigin, Verdict
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.state.catch_up_status import (
    is_scan_due,
    needs_join_scan,
    needs_scan,
    scan_key,
    storage_id,
    subject_of,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.recovery import shared_records, vm_records
from blixard.state.recovery.progress import with_origin
from blixard.state.recovery.volume_records import adopt_volume
from blixard.state.replication.replicas import without_replica
from blixard.state.tables import vms as vm_table
from blixard.state.vm.retention import vm_of

RuleResult = tuple[ClusterState, str]


def check_proposer(state: ClusterState, command: c.Command, body: CatchUp | FinishScan) -> None:
    """Refuse a node that has nothing left to compare, because `CatchUp` can replace any record."""
    node, undecided = command.proposer, state.catch_up.undecided if state.catch_up else ()
    if not (
        any(is_scan_due(state, node, pool) for pool in ("", *state.pools))
        or any(data.node == node for data in undecided)
    ):
        raise Refused(Code.PERMISSION_DENIED, f"node {node} has no data to catch up with")


def catch_up(state: ClusterState, command: c.Command, body: CatchUp) -> RuleResult:
    """Apply one verdict. Afterwards the description no longer counts as newer than the state."""
    described, key = body.description, subject_of(body.description)
    current = vm_of(state, key)
    found = (state.record_origins.get(key), current.revision if current else 0)
    if found != (body.expect_origin, body.expect_revision):
        raise Refused(Code.CONFLICT, f"the record {key} was changed concurrently")
    if body.verdict is Verdict.ADOPT:
        state = _adopt(state, body)
    elif body.verdict is not Verdict.ACKNOWLEDGE:
        vm = described.deleted.vm if described.deleted else described.vm
        assert vm is not None
        is_diverged = body.verdict is Verdict.DIVERGED
        # An earlier order to set the disks aside would omit their newer volumes.
        state = vm_records.keep_in_place(state, vm.node, {vm.uuid})
        state = vm_records.set_aside(state, vm, described.volumes, is_diverged=is_diverged)
    if state.catch_up is None:  # The scan follows a join, and only a recovery gives origins.
        return state, key
    origin = state.record_origins.get(key, RecordOrigin())
    origin = replace(origin, version=described.version, change=origin.change or body.change)
    return with_origin(state, key, origin), key


def _adopt(state: ClusterState, body: CatchUp) -> ClusterState:
    described = body.description
    if described.shared:
        return shared_records.merge(state, described.shared)
    if old_disk := described.old_disk:
        return replace(state, old_disks=state.old_disks.insert(old_disk.id, old_disk))
    if described.deleted:
        return vm_records.adopt_deleted_vm(state, body, described.deleted)
    if described.vm:
        return vm_records.adopt_vm(state, body, described.vm)
    (volume,) = described.volumes
    state = adopt_volume(state, body, volume)
    if body.is_first_hand and state.vm_by_volume(volume.name) is None:
        return vm_records.keep_in_place(state, volume.node, {volume.uuid})
    return state


def finish_scan(state: ClusterState, command: c.Command, body: FinishScan) -> RuleResult:
    """Record a scan, and the facts about the node's guests and replicas that no description has."""
    node, progress = command.proposer, state.catch_up
    if body.pool and body.pool not in state.pools:
        raise Refused(Code.CONFLICT, f"pool {body.pool} was deleted concurrently")
    if needs_join_scan(state, node, body.pool):
        member = state.members[node]
        rest = tuple(key for key in member.unscanned or () if key != storage_id(state, body.pool))
        member = replace(member, unscanned=rest or UNSET)
        state = replace(state, members=state.members.insert(node, member))
    if progress is None:
        return state, node
    for uuid in body.confirmed:
        if (origin := state.record_origins.get(uuid)) and origin.node == node:
            state = with_origin(state, uuid, replace(origin, is_confirmed=True))
    for uuid in body.removed:
        if (origin := state.record_origins.get(uuid)) and origin.node == node:
            state = with_origin(state, uuid, replace(origin, is_removed=True))
    if not body.pool and needs_scan(state, node):
        state = _without_impossible_failovers(state, node, body)
    running = [vm for uuid in body.running if (vm := state.vms.get(uuid)) and vm.node == node]
    for vm in running:
        if vm.settled and vm.power is not Power.RUNNING:
            state = vm_table.put(state, replace(vm, power=Power.RUNNING, revision=vm.revision + 1))
    state = vm_records.with_running(state, (vm.uuid for vm in running), is_running=True)
    for uuid, replica in sorted(body.replicas.items()):
        if uuid in state.vms and replica.node == node:
            state = vm_table.put(state, _with_replica(state.vms[uuid], replica))
    others = (
        data for data in progress.undecided if (data.node, data.ref.pool) != (node, body.pool)
    )
    progress = replace(
        progress,
        scanned=tuple(sorted({*progress.scanned, scan_key(state, node, body.pool)})),
        undecided=(*others, *body.undecided),
    )
    return replace(state, catch_up=progress), node


def _without_impossible_failovers(state: ClusterState, node: str, body: FinishScan) -> ClusterState:
    for vm in sorted(state.vms_on(node), key=lambda vm: vm.uuid):
        origin = state.record_origins.get(vm.uuid)
        if vm.recovering and origin and origin.change and not origin.is_confirmed:
            has_replica = vm.uuid in body.replicas
            new = vm_records.without_impossible_failover(state, vm, has_replica=has_replica)
            state = vm_table.put(state, new)
    return state


def _with_replica(vm: VmRecord, replica: StandbyRecord) -> VmRecord:
    """List a found replica, unless the VM's node is known to be using or dropping that replica."""
    is_unwanted = not vm.spec.protect.copies or vm.location.is_shared or vm.deleting
    if is_unwanted or vm.node == replica.node or vm.moving or vm.has_former_root(replica):
        return vm
    return replace(vm, standbys=(*without_replica(vm, replica.node).kept_standbys, replica))


def audit_fields(before: ClusterState, command: c.Command, body: CatchUp) -> tuple[str, ...]:
    """Return the audit fields: the verdict, its subject, and the change in words."""
    return (f"{body.verdict}={subject_of(body.description)}", *filter(None, [body.change]))
