"""Builds warnings about the effect of a cordon, migration or node removal on replicas. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from blixard.model.operation import StepRecord
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.placement.onto_replica import uses_replica
from blixard.state.cluster import ClusterState
from blixard.state.replication.last_copies import vms_replicated_on, vms_with_last_replica_on

NAMES_MAX = 10
"""A warning names this many VMs and counts the rest."""


def format_vm_names(names: Iterable[str]) -> str:
    """List VMs by name, up to `NAMES_MAX`, followed by the number of remaining VMs."""
    ordered = sorted(names)
    more = len(ordered) - NAMES_MAX
    shown = ", ".join(ordered[:NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
    return f"VM{'s' if len(ordered) > 1 else ''} {shown}"


def kept_replica_notes(state: ClusterState, node: str) -> Iterator[str]:
    """Yield a note about the replicas that stay on a cordoned or drained node."""
    if vms := vms_replicated_on(state, node):
        yield (
            f"node {node} keeps its replicas of {format_vm_names(vm.name for vm in vms)}. A "
            "failover to this node requires force while the node is cordoned, "
            "and is impossible while its host is down"
        )


def cordon_warnings(state: ClusterState, node: str) -> Iterator[str]:
    """Yield a warning if a cordoned or drained node has a VM's last data."""
    if last := vms_with_last_replica_on(state, node):
        yield (
            f"node {node} may have the only remaining data of {format_vm_names(last)}: do not "
            "erase its disks"
        )


def removal_warnings(state: ClusterState, node: str) -> Iterator[str]:
    """Yield warnings about the VMs that lose a replica when a node leaves the cluster."""
    if last := vms_with_last_replica_on(state, node):
        yield f"node {node} may have had the only remaining data of {format_vm_names(last)}"
    vms = [vm for vm in vms_replicated_on(state, node) if vm.name not in last]
    if unreplicated := [vm.name for vm in vms if _is_only_replica(vm, node)]:
        yield (
            f"no replica of {format_vm_names(unreplicated)} remains until the disks have been "
            "replicated "
            "to another node"
        )
    if others := [vm.name for vm in vms if not _is_only_replica(vm, node)]:
        yield (
            f"the replicas of {format_vm_names(others)} on node {node} are dropped; replicas on "
            "other nodes remain"
        )


def migration_warnings(state: ClusterState, vm: VmRecord, target: str) -> Iterator[str]:
    """Yield a warning if the migration target stores a replica that the migration cannot use."""
    if drops_replica(state, vm, target):
        left = "no replica" if _is_only_replica(vm, target) else "one replica fewer"
        yield (
            f"the migration drops the replica on node {target}: VM {vm.name} has {left} until its "
            "disks have been replicated to another node"
        )


def plan_warnings(state: ClusterState, steps: Iterable[StepRecord]) -> Iterator[str]:
    """Yield one warning for all steps whose migration cannot use the replica on its target."""
    names = [step.name for step in steps if drops_replica(state, state.vms[step.vm], step.target)]
    if names:
        yield (
            f"the migration target of {format_vm_names(names)} stores the VM's replica. The "
            "migration drops that replica, and all disks are replicated again"
        )


def cordoned_replica_notes(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    """Yield a status note for each complete replica that is on a cordoned node."""
    for replica in vm.kept_standbys:
        if replica.is_whole and replica.node != vm.node and replica.node in state.cordons:
            yield f"node {replica.node} is cordoned: a failover to this node requires force"


def has_replica_on(vm: VmRecord, node: str) -> bool:
    """Return whether the node stores a complete replica of the VM."""
    replica = vm.standby_on(node)
    return replica is not None and replica.is_whole


def drops_replica(state: ClusterState, vm: VmRecord, target: str) -> bool:
    """Return whether a migration to `target` would discard a complete replica."""
    return has_replica_on(vm, target) and not uses_replica(state, vm, target)


def _is_only_replica(vm: VmRecord, node: str) -> bool:
    return not any(other.is_whole and other.node != node for other in vm.kept_standbys)
