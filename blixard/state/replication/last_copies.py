"""Finds the VMs that depend on the replicas that a node stores.

An old disk is the set of files that a VM left on its previous node in a failover.
"""

from __future__ import annotations

from collections.abc import Container
from functools import partial

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeState
from blixard.state.activities import node_activities, vm_activities
from blixard.state.activities.kinds import Activity, NodeAction
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.replay_levels import ACTIVITIES_LEVEL, OLD_DISK_RETURN_LEVEL
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.vm.disk_damage import describe_damage, known_damage
from blixard.state.vm.verification import corrupt_disks, needs_other_copies


def vms_replicated_on(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the VMs of other nodes that have a complete replica on `node`, sorted by name."""
    vms = (state.vms[uuid] for uuid in state.replicas_by_node.get(node, ()))
    replicated = (
        vm
        for vm in vms
        # In a tenant's view of the state, `state.vm` returns None for other tenants' VMs.
        if vm.node != node and not vm.deleting and state.vm(vm.name) is not None
        if (replica := vm.standby_on(node)) is not None and replica.is_whole
    )
    return sorted(replicated, key=lambda vm: vm.name)


def has_equal_replica(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether the VM has another complete replica at least as new as that on `node`.

    Replicas on unreachable nodes and on the VM's own node do not count.
    """
    replica = vm.standby_on(node)
    assert replica is not None, "the caller has the VM from vms_replicated_on"
    return any(
        other.is_whole
        and other.node not in {node, vm.node}
        and other.taken_at_ms >= replica.taken_at_ms
        and not unreachable_reason(state, other.node)
        for other in vm.kept_standbys
    )


def disks_at_risk_reason(
    state: ClusterState, vm: VmRecord, ignoring: Container[Activity] = ()
) -> str:
    """Return why the disks on the VM's own node may be lost, or '' if there is no such risk."""
    if unreachable := unreachable_reason(state, vm.node):
        return unreachable
    if damage := known_damage(vm):
        return f"on node {vm.node}, {describe_damage(damage)}"
    if vm.report.state is VmState.FAILED:
        return f"the VM has failed on node {vm.node}"
    if doubt := vm_activities.disks_doubt(state, vm, ignoring=ignoring):
        return doubt
    for disk in vm.spec.disks:
        # A caller that has searched the backup stores meanwhile can have an older record.
        if (volume := state.volumes.get(disk.volume)) and volume.state is VolumeState.FAILED:
            return f"its volume {disk.volume} has failed"
    return ""


def is_fallback(state: ClusterState, old_disk: OldDiskRecord, *, without_node: str = "") -> bool:
    """Return whether an old disk's VM has no reachable replica that is at least as new.

    :param without_node: a node whose replica does not count.
    """
    vm = state.vms.get(old_disk.vm)
    if vm is None or vm.deleting or ROOT not in disk_pools(state, old_disk):
        return False
    return not any(
        replica.is_whole
        and replica.node not in {vm.node, without_node}
        and replica.taken_at_ms >= old_disk.data_at_ms
        and not unreachable_reason(state, replica.node)
        for replica in vm.kept_standbys
    )


def is_needed(state: ClusterState, old_disk: OldDiskRecord) -> bool:
    """Return whether an old disk may have the best intact data of its VM."""
    if old_disk.has_no_files:
        return False
    # A restored state may not show yet which disks are lost.
    if node_activities.blocker(state, old_disk.node, NodeAction.CLEAN_UP):
        return True
    # The view of a former tenant lacks the VM's volumes, and must not reveal the VM's health.
    if (vm := state.vms.get(old_disk.vm)) is None or state.vm(vm.name) is None:
        return False
    is_at_risk = bool(disks_at_risk_reason(state, vm))
    return needs_other_copies(vm) or (is_at_risk and is_fallback(state, old_disk))


def is_being_removed(state: ClusterState, old_disk: OldDiskRecord) -> bool:
    """Return whether the node may be deleting the files. It waits while the VM may need them."""
    return old_disk.deleting and (bool(old_disk.data_lost) or not is_needed(state, old_disk))


def vms_with_fallback_on(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the VMs of other nodes that would need an old disk on `node` if they lost a disk."""
    uuids = {
        old.vm
        for old in state.old_disks.values()
        if old.node == node and not old.data_lost and is_fallback(state, old, without_node=node)
    }
    return [state.vms[uuid] for uuid in sorted(uuids) if state.vms[uuid].node != node]


def vms_with_last_replica_on(state: ClusterState, node: str) -> dict[str, str]:
    """Return the VMs whose last good disks may be on `node`, by name, each with the reason.

    Those disks are either a replica or an old disk. An old disk counts until the VM's failover is
    complete, and if the promoted replica has turned out to be damaged. From OLD_DISK_RETURN_LEVEL
    on, an old disk counts at any risk to the VM's disks, unless a replica is at least as new.
    """
    # The rule that removes a node stores this result.
    ignored = (Activity.LIVE_COPY, Activity.RESTORE, Activity.CLONING)
    risk_of = partial(
        disks_at_risk_reason, state, ignoring=ignored if state.level < ACTIVITIES_LEVEL else ()
    )
    reasons = {
        vm.name: reason
        for vm in vms_replicated_on(state, node)
        if not has_equal_replica(state, vm, node) and (reason := risk_of(vm))
    }
    for old in state.old_disks.values():
        vm = state.vms.get(old.vm)
        if vm is None or vm.node == node or old.node != node or old.deleting or vm.deleting:
            continue
        if vm.recovering or corrupt_disks(vm):
            reasons[vm.name] = risk_of(vm)
    for vm in vms_with_fallback_on(state, node) if state.level >= OLD_DISK_RETURN_LEVEL else ():
        if reason := risk_of(vm):
            reasons[vm.name] = reason
    return reasons
