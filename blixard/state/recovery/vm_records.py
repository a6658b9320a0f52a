"""Puts a described VM into the state, or makes its disks an old disk. No rule deletes data."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.ha import HaMode
from blixard.model.replicated.catch_up import CatchUp, RecordOrigin
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import VolumeRecord
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import volumes_of
from blixard.state.migration import operations
from blixard.state.recovery import reapply
from blixard.state.recovery.progress import is_older_record, with_adoption, with_node, with_origin
from blixard.state.recovery.volume_records import attach_volumes, substitute_name
from blixard.state.replication.old_disks import record_old_disk
from blixard.state.replication.replicas import without_replica
from blixard.state.tables import operations as operation_table
from blixard.state.tables import vms as vm_table
from blixard.state.vm.retention import vm_of


def adopt_vm(state: ClusterState, body: CatchUp, vm: VmRecord) -> ClusterState:
    """Replace or add the record of a VM, with its volumes and its interrupted migration."""
    before, change = state, body.change
    if not (body.is_first_hand or needs_scan(state, vm.node)):
        has_replica = vm.uuid in state.replicas_by_node.get(vm.node, ())
        vm = without_impossible_failover(state, vm, has_replica=has_replica)
    state, vm = reapply.to_vm(state, vm)
    state, vm = attach_volumes(_without_migration(with_node(state, vm.node), vm), body, vm)
    if (namesake := state.vm(vm.name)) and namesake.uuid != vm.uuid:
        is_older = is_older_record(state, namesake.uuid, body.description.version)
        if is_older and "name" not in state.record_origins[namesake.uuid].requests:
            state = _displace(state, namesake)
        else:
            vm = _renamed(state, vm)
            change += f", and is named {vm.name} because a newer VM has its name"
    state = _release_addresses(state, body, vm)
    if migration := body.description.migration:
        state = with_node(with_node(state, migration.source), migration.target)
        state = operation_table.put(state, migration)
    for replica in vm.kept_standbys:
        state = with_node(state, replica.node)
    if vm.uuid not in state.vms:
        state = vm_table.put(state, vm)  # An insertion overwrites the time of the VM's creation.
    elif vm.clone_of:
        state = replace(state, clones=state.clones.insert(vm.uuid, vm.clone_of))
    state = replace(
        vm_table.put(state, vm),
        deleted_vms=state.deleted_vms.discard(vm.uuid),
        ha_disarmed=state.ha_disarmed or bool(state.restore_pause and vm.spec.ha is HaMode.RESTART),
    )
    state = with_running(state, [vm.uuid], is_running=vm.power is not Power.STOPPED)
    return _finish_adoption(before, state, replace(body, change=change), vm)


def adopt_deleted_vm(state: ClusterState, body: CatchUp, deleted: DeletedVmRecord) -> ClusterState:
    """Replace or add the record of a deleted VM whose disks are retained."""
    before, vm = state, deleted.vm
    state = _without_migration(with_node(state, vm.node), vm)
    if vm.uuid in state.vms:
        state = vm_table.remove(state, state.vms[vm.uuid])
    state = replace(state, deleted_vms=state.deleted_vms.insert(vm.uuid, deleted))
    return _finish_adoption(before, state, body, vm)


def set_aside(
    state: ClusterState, vm: VmRecord, volumes: Iterable[VolumeRecord], *, is_diverged: bool = False
) -> ClusterState:
    """Make an old disk of the files that belong to a record which the state does not have."""
    unused = {
        volume.name: volume
        for volume in volumes
        if (now := state.volumes.get(volume.name)) is None
        or (now.uuid, now.node) != (volume.uuid, vm.node)
    }
    disks = tuple(disk for disk in vm.spec.disks if disk.volume in unused)
    vm = replace(vm, spec=replace(vm.spec, disks=disks), recovery=UNSET, moving=UNSET)
    former = replace(state, volumes=state.volumes.update(unused))
    table = record_old_disk(former, vm, vm.node, unused).old_disks
    state = operations.cancel_cleanup(state, vm.uuid, vm.node)
    if (new := next((table[key] for key in table if key not in state.old_disks), None)) is None:
        return replace(state, old_disks=table)  # The files join a rebuild's former root disk.
    assert new.origin is not UNSET
    # The time of a superseded copy is unknown, and must not outrank later replicas and backups.
    origin = replace(new.origin, data_at_ms=vm.since_ms)
    if is_diverged:
        origin = replace(new.origin, is_diverged=True)
    return replace(state, old_disks=table.insert(new.id, replace(new, origin=origin)))


def keep_in_place(state: ClusterState, node: str, uuids: set[str]) -> ClusterState:
    """Withdraw outdated orders to set aside VMs and volumes that have since returned to a node."""
    table = state.old_disks
    for key, old_disk in state.old_disks.items():
        if old_disk.node != node or not old_disk.awaited:
            continue
        if old_disk.vm in uuids:
            table = table.remove(key)
        elif not uuids.isdisjoint(old_disk.volumes):
            volumes = {uuid: name for uuid, name in old_disk.volumes.items() if uuid not in uuids}
            table = table.insert(key, replace(old_disk, volumes=volumes))
    return replace(state, old_disks=table)


def without_impossible_failover(
    state: ClusterState, vm: VmRecord, *, has_replica: bool
) -> VmRecord:
    """Drop a failover of which the VM's node has found no trace. The disks then count as lost."""
    has_source = vm.returning_to in state.old_disks if vm.returning_to else has_replica
    if not vm.recovering or vm.location.is_shared or has_source:
        return vm
    return replace(without_replica(vm, vm.node), recovery=UNSET, root_disk_created=True)


def with_running(state: ClusterState, uuids: Iterable[str], *, is_running: bool) -> ClusterState:
    """Add VMs to those that the recovery starts, or remove them."""
    if (pause := state.restore_pause) is None:
        return state
    old = set(pause.running_vms)
    if (new := old.union(uuids) if is_running else old.difference(uuids)) == old:
        return state
    return replace(state, restore_pause=replace(pause, running_vms=tuple(sorted(new))))


def _finish_adoption(
    before: ClusterState, state: ClusterState, body: CatchUp, vm: VmRecord
) -> ClusterState:
    former = vm_of(before, vm.uuid)
    if former and former.node != vm.node and not vm.moving:
        # A node that has yet to find its copy sets that copy aside when it does.
        is_found = body.expect_origin is not None and body.expect_origin.is_confirmed
        if is_found or not needs_scan(state, former.node):
            state = set_aside(state, former, volumes_of(before, former))
    if body.is_first_hand and (vm.report.state is not VmState.CREATING or body.description.deleted):
        volumes = (volume.uuid for volume in body.description.volumes)
        state = keep_in_place(state, vm.node, {vm.uuid, *volumes})
    transfers = body.description.backup_transfers
    if transfers and len(transfers) >= len(state.backup_transfers.get(vm.uuid, ())):
        state = replace(state, backup_transfers=state.backup_transfers.insert(vm.uuid, transfers))
    origin = RecordOrigin(
        body.description.version, vm.node, vm.power_generation, body.is_first_hand, body.change
    )
    return with_adoption(state, vm.uuid, origin)


def _without_migration(state: ClusterState, vm: VmRecord) -> ClusterState:
    """End the migration of the replaced record, whose cleanup would delete the adopted disks."""
    if (current := state.vms.get(vm.uuid)) and current.moving:
        reason = f"node {vm.node} has newer data of VM {vm.name}"
        state = operations.fail_migration(state, state.operations[current.moving], reason)
    return operations.cancel_cleanup(state, vm.uuid, vm.node)


def _renamed(state: ClusterState, vm: VmRecord) -> VmRecord:
    name = substitute_name(vm.name, vm.uuid)
    if state.vm_names.get(name) != vm.uuid:
        name = substitute_name(vm.name, vm.uuid, state.vm_names)
    return replace(vm, name=name, spec=replace(vm.spec, name=name), revision=vm.revision + 1)


def _displace(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Free the name of a VM that was deleted or renamed. Only its own description can say which."""
    renamed = _renamed(state, vm)
    change = f"VM {vm.name} is renamed to {renamed.name}, because a newer VM has its name"
    state = with_origin(state, vm.uuid, replace(state.record_origins[vm.uuid], change=change))
    return with_running(vm_table.put(state, renamed), [vm.uuid], is_running=False)


def _release_addresses(state: ClusterState, body: CatchUp, vm: VmRecord) -> ClusterState:
    """Remove the interfaces of outdated records whose addresses the VM has taken over."""
    for nic in vm.spec.nics:
        address = nic.address if nic.address and nic.network in state.networks else ""
        users = {*state.macs.get(nic.mac, ()), *state.addresses.get(address, ())}
        for uuid in sorted(users - {vm.uuid}):
            if is_older_record(state, uuid, body.description.version):
                other = state.vms[uuid]
                nics = tuple(
                    kept
                    for kept in other.spec.nics
                    if kept.mac != nic.mac and not (address and kept.address == address)
                )
                spec = replace(other.spec, nics=nics)
                state = vm_table.put(state, replace(other, spec=spec, revision=other.revision + 1))
    return state
