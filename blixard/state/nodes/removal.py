"""Handles the VMs, volumes, images and replicas of a node that is removed from the cluster.

A VM's home is the node that the VM returns to after a drain.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.state import disk_moves as moves
from blixard.state import failover
from blixard.state.cluster import ClusterState
from blixard.state.images import boot_traces
from blixard.state.images.replicas import without_replica
from blixard.state.indexes.node_load import is_on
from blixard.state.migration import operations
from blixard.state.old_disk_return import return_from_removed_node
from blixard.state.pools import records as pools
from blixard.state.pools.disks import has_shared_disk
from blixard.state.replay_levels import INTEGRITY_LEVEL
from blixard.state.replication import replaced_disks
from blixard.state.replication import replicas as replica_rules
from blixard.state.replication.last_copies import vms_with_last_replica_on
from blixard.state.tables import vms as vm_table
from blixard.state.vm import deletion_protection, retention

NAMES_SHOWN = 5


def removal_blocker(state: ClusterState, node: str) -> str:
    """Return why the removal of a node needs the confirmation `data_lost`, or ''."""
    reasons = []
    if data_loss := describe_data_loss(state, node):
        reasons.append(
            f"only {node} has {data_loss}: delete them first, or confirm that the data is lost"
        )
    # Running VMs with shared disks also need the confirmation, because the removal gives those
    # disks to other nodes without fencing the removed node.
    if writers := sorted(
        vm.name
        for vm in state.vms_on(node)
        if has_shared_disk(state, vm) and is_on(vm, state.operations)
    ):
        reasons.append(
            f"{node} may still run the VMs {_join_truncated(writers)}, and a second writer would "
            "corrupt their disks on shared pools: migrate or stop these VMs first, or power off "
            "the host and confirm with data_lost"
        )
    return "; ".join(reasons)


def check_deletion_protection(state: ClusterState, node: str) -> None:
    """Refuse a removal that would delete the record of a protected VM or volume."""
    state = _with_survivors_reassigned(state, node)
    deletion_protection.check((vm for vm in state.vms_sorted() if vm.node == node), "name")
    volumes = (volume for volume in state.volumes_sorted() if volume.node == node)
    deletion_protection.check(volumes, "name")


def deleted_records(state: ClusterState, node: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names of the VMs and of the volumes whose records the node's removal deletes."""
    state = _with_survivors_reassigned(state, node)
    volumes = tuple(volume.name for volume in state.volumes_sorted() if volume.node == node)
    return tuple(sorted(vm.name for vm in state.vms_on(node))), volumes


def describe_data_loss(
    state: ClusterState, node: str, last_replica_reasons: Mapping[str, str] | None = None
) -> str:
    """Return a description of the data that only this node has, or '' if there is none.

    :param last_replica_reasons: the VMs whose last good disks may be on the node, each with the
        reason. If None, `vms_with_last_replica_on` derives them from the state.
    """
    if last_replica_reasons is None:
        last_replica_reasons = (
            vms_with_last_replica_on(state, node) if state.level >= INTEGRITY_LEVEL else {}
        )
    after_failover = _with_survivors_reassigned(state, node)
    surviving_vms = [
        vm.name
        for vm in state.vms_sorted()
        if vm.node == node != after_failover.vms[vm.uuid].node and not vm.location.is_shared
        if not after_failover.vms[vm.uuid].returning_to
    ]
    returning_vms = [
        f"{vm.name} (old disk {new.returning_to} on {new.node})"
        for vm in state.vms_sorted()
        if vm.node == node != (new := after_failover.vms[vm.uuid]).node and new.returning_to
    ]
    still_retained = retention.without_node(state, node).deleted_vms
    kinds = {
        "VMs": [vm.name for vm in after_failover.vms_sorted() if vm.node == node],
        "volumes": [
            volume.name
            for volume in after_failover.volumes_sorted()
            # A volume that is left out of the replicas fails over blank, with a new UUID.
            if volume.node == node or volume.uuid != state.volumes[volume.name].uuid
        ],
        "deleted VMs (see 'blixard vm purge')": [
            vm.name for vm in state.retained_vms() if vm.uuid not in still_retained
        ],
        "images": [image.key for image in state.images_sorted() if image.holders == (node,)],
    }
    descriptions = [
        f"the {kind} {_join_truncated(names)}" for kind, names in kinds.items() if names
    ]
    if surviving_vms:
        descriptions.append(
            f"the data that the VMs {_join_truncated(surviving_vms)} wrote since their last "
            "replication "
            "(these VMs would fail over to their replicas and stay stopped)"
        )
    if returning_vms:
        descriptions.append(
            f"any data that the VMs {_join_truncated(returning_vms)} wrote since they left their "
            "old disks (these VMs would return to those disks and stay stopped)"
        )
    if last_replica_reasons:
        names = [f"VM {name} ({reason})" for name, reason in sorted(last_replica_reasons.items())]
        descriptions.append(f"what may be the last copy of {_join_truncated(names)}")
    return "; ".join(descriptions)


def _join_truncated(names: list[str]) -> str:
    return ", ".join(names[:NAMES_SHOWN]) + (" ..." if len(names) > NAMES_SHOWN else "")


def _with_survivors_reassigned(state: ClusterState, node: str) -> ClusterState:
    """Return the state with the replicated VMs and shared disks of `node` given to other nodes."""
    state = return_from_removed_node(failover.fail_over_removed_node(state, node), node)
    for volume in state.volumes_sorted() if state.pools else ():
        if volume.node == node and volume.location.is_shared:
            pool = state.pools.get(volume.location.pool)
            if others := [other for other in (pool.verified if pool else ()) if other != node]:
                location = moves.abandoned(volume.location)
                moved = replace(
                    volume, node=others[0], revision=volume.revision + 1, file_location=location
                )
                state = replace(state, volumes=state.volumes.insert(volume.name, moved))
    return state


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Return the state after a node and its disks are gone.

    VMs that have a replica fail over to the replica's node, and other VMs return to an old disk if
    they have one. The records of the node's remaining VMs and
    volumes are removed, as are the images that only this node stored. The node is no longer listed
    as a holder of any other image. VMs whose home was this node no longer have a home.
    """
    state = replaced_disks.without_node(retention.without_node(state, node), node)
    state = pools.without_node(_with_survivors_reassigned(state, node), node)
    if node in state.vms_by_node:
        state = vm_table.with_all_vms(state, [vm for vm in state.vms.values() if vm.node != node])
    for vm in [vm for vm in state.vms.values() if vm.home == node]:
        state = vm_table.put(state, replace(vm, home=UNSET, revision=vm.revision + 1))
    state = replica_rules.without_replica_node(state, node)
    launches = {key: launch for key, launch in state.launches.items() if launch.node != node}
    if len(launches) != len(state.launches):
        state = replace(state, launches=HashTrieMap(launches))
    volumes = {name: volume for name, volume in state.volumes.items() if volume.node != node}
    images = {
        key: without_replica(image, node)
        for key, image in state.images.items()
        if image.holders != (node,)
    }
    state = replace(state, volumes=HashTrieMap(volumes), images=HashTrieMap(images))
    state = boot_traces.without_orphans(state)
    return operations.without_node(state, node)
