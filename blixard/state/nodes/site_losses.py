"""The rule that gives up the nodes and pools that will not come back after a state restore.

The rule touches no file, and deletes no VM or volume. It records each disk in a place that a node
can examine. That node finds a shared disk, and reports any other disk as lost.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import HaMode
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.restore_pause import NOT_EXAMINED, DeclareLost
from blixard.model.vm import VmState
from blixard.state.cluster import ClusterState
from blixard.state.failover import fence_old_node
from blixard.state.liveness import unreachable_reason
from blixard.state.network.usage import has_networks_of
from blixard.state.outcome import Refused
from blixard.state.pools.disks import StoredDisk, disks_in, disks_of, problem_on, volume_disk
from blixard.state.replay_levels import REPORT_CAUSES_LEVEL
from blixard.state.replication.replicas import without_replica, without_replica_node
from blixard.state.tables import vms as vm_table
from blixard.state.vm.addresses import drop_unusable_addresses


def absent_nodes(state: ClusterState) -> tuple[str, ...]:
    """Return the nodes that have not joined again, and still have VMs, volumes or replicas."""
    owners = {*state.vms_by_node, *state.replicas_by_node}
    owners.update(volume.node for volume in state.volumes.values())
    return tuple(sorted(owners.difference(state.members)))


def declare_lost(
    state: ClusterState, command: c.Command, body: DeclareLost
) -> tuple[ClusterState, str]:
    """Delete the pools, and give the VMs and volumes of the nodes to other nodes."""
    if state.restore_pause is None:
        raise Refused(Code.FAILED_PRECONDITION, "the cluster is not paused after a state restore")
    if any(node in state.members for node in body.nodes):
        raise Refused(Code.CONFLICT, "a node has joined concurrently")
    for name in body.pools:
        if (pool := state.pools.get(name)) is None:
            continue
        if users := sorted(node for node in state.members if not problem_on(pool, node)):
            message = f"pool {name} is not lost: node {users[0]} can use it"
            raise Refused(Code.FAILED_PRECONDITION, message, field="pools")
        state = without_pool(state, name)
    for node in body.nodes:
        state = without_replica_node(state, node)
    for node in body.nodes:
        state = _reassign(state, node)
    return state, ""


def audit_fields(before: ClusterState, command: c.Command, body: DeclareLost) -> tuple[str, ...]:
    """Return the audit fields: the hosts and the pools that were given up."""
    hosts = (f"host_is_off={node}" for node in body.nodes)
    return (*hosts, *(f"lost_pool={pool}" for pool in body.pools))


def without_pool(state: ClusterState, name: str) -> ClusterState:
    """Return the state without a pool. The pool's disks are recorded in the data directory."""
    for disk in sorted(disks_in(state, name), key=lambda disk: disk.ref.uuid):
        if disk.location.pool == name:
            state = _in_data_directory(state, disk)
    for vm in state.vms_sorted():
        for replica in vm.kept_standbys:
            if replica.pool == name:
                state = vm_table.put(state, without_replica(state.vms[vm.uuid], replica.node))
    return replace(state, pools=state.pools.remove(name))


def _in_data_directory(state: ClusterState, disk: StoredDisk) -> ClusterState:
    if disk.of_deleted_vm:
        return replace(state, deleted_vms=state.deleted_vms.remove(disk.ref.uuid))
    if disk.ref.volume:
        old = state.volumes[disk.name]
        volume = replace(old, pool=UNSET, file_location=UNSET, revision=old.revision + 1)
        state = replace(state, volumes=state.volumes.insert(volume.name, volume))
        if (vm := state.vm_by_volume(volume.name)) is None:
            return state
    else:
        vm = state.vms[disk.ref.uuid]
        vm = replace(vm, spec=replace(vm.spec, pool=""), root_location=UNSET, recovery=UNSET)
    if disk.location.is_shared:  # The VM could fail over only because its disks were shared.
        vm = replace(vm, spec=replace(vm.spec, ha=HaMode.NONE), armed_epoch=UNSET)
    return vm_table.put(state, _unexamined(state, vm))


def _unexamined(state: ClusterState, vm: VmRecord) -> VmRecord:
    report = VmReport(
        state=VmState.STOPPED, message=NOT_EXAMINED, power_generation=vm.power_generation
    )
    vm = replace(vm, unexamined=state.level >= REPORT_CAUSES_LEVEL or UNSET)
    return replace(vm, report=report, revision=vm.revision + 1)


def _reassign(state: ClusterState, node: str) -> ClusterState:
    """Spread a node's VMs by memory. A VM with a surviving replica stays, and needs a failover."""
    assigned_mib = Counter[str]()
    for vm in state.vms.values():
        assigned_mib[vm.node] += vm.spec.memory_mib
    for vm in sorted(state.vms_on(node), key=lambda vm: (-vm.spec.memory_mib, vm.uuid)):
        ranks = [
            (
                not has_networks_of(state, name, vm),
                name in state.cordons,
                assigned_mib[name] * 1000 // (state.nodes[name].memory_mib or 1),
                name,
            )
            for name in _candidates(state, disks_of(state, vm))
        ]
        if ranks and not vm.has_copy and vm.moving is UNSET:
            target = min(ranks)[-1]
            assigned_mib[target] += vm.spec.memory_mib
            state = _move_vm(state, vm, target)
    for volume in state.volumes_sorted():
        is_left = volume.node == node and state.vm_by_volume(volume.name) is None
        if is_left and (targets := _candidates(state, [volume_disk(volume)])):
            state = _move_disk(state, volume_disk(volume), min(targets))
    return state


def _candidates(state: ClusterState, disks: Sequence[StoredDisk]) -> list[str]:
    shared = [disk for disk in disks if disk.location.is_shared]
    return [
        node
        for node in state.nodes
        if node in state.members and not unreachable_reason(state, node)
        if not any(_lacks_pool(state, node, disk) for disk in shared)
    ]


def _lacks_pool(state: ClusterState, node: str, disk: StoredDisk) -> bool:
    pool = state.pools.get(disk.location.pool)
    return pool is not None and not pool.spec.includes(node)


def _move_vm(state: ClusterState, vm: VmRecord, target: str) -> ClusterState:
    state = fence_old_node(state, vm, [disk.volume for disk in vm.spec.disks], "")
    moved = replace(
        _unexamined(state, vm),
        node=target,
        epoch=vm.permit_epoch + 1,
        standbys=UNSET,
        recovery=UNSET,
        detaching=UNSET,
    )
    state = vm_table.put(state, drop_unusable_addresses(state, moved))
    for disk in disks_of(state, moved):
        state = _move_disk(state, disk, target)
    return state


def _move_disk(state: ClusterState, disk: StoredDisk, target: str) -> ClusterState:
    if disk.ref.volume:
        old = state.volumes[disk.name]
        volume = replace(old, node=target, revision=old.revision + 1)
        state = replace(state, volumes=state.volumes.insert(volume.name, volume))
    return _in_data_directory(state, disk) if _lacks_pool(state, target, disk) else state
