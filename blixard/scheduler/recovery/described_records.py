"""Prepares described records for the state, because their reports and requests are out of date.

A node describes its data before it acts. A first-hand record is therefore as good as the record
after a crash of the daemon, and its pending work continues. Any other record loses its pending
work, which may have been finished since.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import OperationRecord, OperationState
from blixard.model.replicated.descriptions import Description
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.restore_pause import NOT_EXAMINED
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.recovery.findings import Finding
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Activity, Effect
from blixard.state.activities.traits import awaits_rebuilt_root
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.nodes.state_restore import vm_without_work, volume_without_work
from blixard.state.replication.old_disks import has_awaited_old_disk
from blixard.state.vm.lost_disks import as_created
from blixard.state.vm.retention import vm_of


def prepared(state: ClusterState, finding: Finding) -> Description:
    """Return the description with the records that the state should get."""
    described = finding.description
    volumes = tuple(_volume(finding, volume) for volume in described.volumes)
    if (old := described.vm) is None:
        return replace(described, volumes=volumes)
    vm = old if finding.is_first_hand else replace(vm_without_work(old), deleting=False)
    vm = replace(
        _succeeding(vm, vm_of(state, vm.uuid)),
        standbys=_replicas(state, vm) or UNSET,
        retention_seconds=vm.retention_seconds if vm.deleting else UNSET,
        home=vm.home if vm.home in {*state.nodes, vm.node} else UNSET,
        platform=vm.platform if vm.platform in state.platforms else UNSET,
        ceph_clients=vm.ceph_clients and replace(vm.ceph_clients, disks=None),
        armed_epoch=UNSET,
        failover_ages_ms=UNSET,
        failover_attempt=UNSET,
        handover=UNSET,
        crash=UNSET,
        live_change=UNSET,
        clone_target=UNSET,
    )
    migration = None
    if vm.moving and described.migration:
        migration = _interrupted(described.migration, vm)
    vm = _with_power(state, finding, replace(vm, moving=migration.id if migration else UNSET))
    if vm.drill:  # The operation that would delete the temporary VM is forgotten.
        vm = replace(vm, deleting=True, stop_force=True)
    return replace(described, vm=vm, volumes=volumes, migration=migration)


def _volume(finding: Finding, volume: VolumeRecord) -> VolumeRecord:
    if not finding.is_first_hand:
        return as_created(replace(volume_without_work(volume), deleting=False))
    # The node may have yet to create the new volume of a VM, but never where disks are missing.
    vm = finding.description.vm
    may_be_new = vm is not None and (
        finding.guest is not None or vm_activities.has_effect(vm, Effect.CREATES_VOLUMES)
    )
    return volume if may_be_new else as_created(volume)


def _succeeding(vm: VmRecord, current: VmRecord | None) -> VmRecord:
    """Return the record with counters that do not fall behind those of the replaced record."""
    if current is None:
        return vm
    epoch = max(vm.permit_epoch, current.permit_epoch + (current.node != vm.node))
    if vm.recovery and vm.is_recovered:
        vm = replace(vm, recovery=replace(vm.recovery, epoch=epoch))
    return replace(
        vm,
        epoch=epoch or UNSET,
        revision=max(vm.revision, current.revision) + 2,  # The end of a migration can add one.
        power_generation=max(vm.power_generation, current.power_generation),
    )


def _replicas(state: ClusterState, vm: VmRecord) -> tuple[StandbyRecord, ...]:
    """Combine the described replicas with those that their nodes have already found."""
    replicas = {replica.node: replica for replica in vm.kept_standbys}
    if (current := state.vms.get(vm.uuid)) and vm.spec.protect.copies:
        for replica in current.kept_standbys:
            is_usable = replica.node != vm.node and not vm.has_former_root(replica)
            if is_usable and not needs_scan(state, replica.node):
                replicas[replica.node] = replica
    return tuple(replace(replica, at_rest="") for replica in replicas.values())


def _interrupted(migration: OperationRecord, vm: VmRecord) -> OperationRecord:
    """Return a migration whose nodes will complete it if the guest has left, or else undo it."""
    migration = replace(migration, part_of=UNSET, overdue=UNSET)
    if vm.node == migration.target:
        return replace(migration, state=OperationState.COMPLETING, epoch=vm.permit_epoch - 1)
    return replace(
        migration,
        state=OperationState.TRANSFERRING,
        epoch=vm.permit_epoch,
        sending=True,
        cancel=True,
    )


def _with_power(state: ClusterState, finding: Finding, vm: VmRecord) -> VmRecord:
    """Forget the described power request, whose repetition could stop or revert a guest."""
    is_pending = vm_activities.awaits_disks(vm, ignoring=[Activity.REBUILD])
    if vm.root_disk_created is False and finding.is_first_hand and not finding.is_active:
        is_pending |= has_awaited_old_disk(state, vm.uuid, vm.node)  # The root disk is replaced.
        is_pending |= awaits_rebuilt_root(vm) and finding.guest is None
    power = vm.power
    if finding.guest is Power.RUNNING or (finding.is_active and power is Power.STOPPED):
        power = finding.guest or power
    report = VmReport(
        state=VmState.STOPPED if power is Power.STOPPED else VmState.RUNNING,
        message=NOT_EXAMINED,
        power_generation=vm.power_generation,
    )
    vm = replace(vm, power=power, report=report, action=UNSET, revert=UNSET, unexamined=True)
    if is_pending:
        return replace(vm, report=replace(report, state=VmState.CREATING))
    current = state.vms.get(vm.uuid)
    if current and current.node == vm.node and not (current.settled or current.action):
        # An operator has made this request since the recovery.
        vm = replace(
            vm,
            power=current.power,
            power_generation=vm.power_generation + 1,
            stop_force=current.stop_force,
            stop_timeout_seconds=current.stop_timeout_seconds,
        )
    return replace(vm, root_disk_created=True)
