"""Checks whether a replica node could run a VM with high availability after a failover. Pure."""

from __future__ import annotations

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.state.cluster import ClusterState
from blixard.state.cpus.reservation import lacks_spare_cores
from blixard.state.devices.reservation import lacks_spare_devices
from blixard.state.failover import vms_left_on
from blixard.state.ha import reservation
from blixard.state.ha.host_failures import is_unstable
from blixard.state.indexes import node_load
from blixard.state.network.usage import unavailable_reason
from blixard.state.nodes.health import unhealthy_reason
from blixard.state.placement import affinity, capacity


def is_poor_failover_target(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether a replica on `node` could not start when the VM's host fails.

    For a VM without high availability, only its host devices and dedicated cores count.
    """
    if lacks_spare_devices(state, vm, node) or lacks_spare_cores(state, vm, node):
        return True
    if vm.spec.ha is not HaMode.RESTART:
        return False
    return (
        bool(unhealthy_reason(state, node) or unavailable_reason(state, node, vm.spec.nics))
        or is_unstable(state, node)
        or _lacks_capacity(state, vm, node)
        or bool(affinity.affinity_blocker(state, vm, node, vms_left_on(state, vm.node)))
        or _splits_group(state, vm, node)
    )


def _lacks_capacity(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether `node` lacks capacity for the VM if the VM's current host fails.

    The other VMs that would fail over from that host to `node` count too. If `node` already has
    this VM's replica, only those with a lower UUID count. The capacity thus goes to the VMs in UUID
    order, and only the VMs that no longer fit get another replica node. Otherwise all replicas
    would leave an overcommitted node at once, and overcommit the next node.
    """
    if node in node_load.loads_of_vm(vm, state.operations):
        return False
    load, size = state.loads.get(node, node_load.ZERO_LOAD), taken_of_host(vm)
    limits = capacity.current_limits(state, state.nodes[node], vm)

    def is_too_much(others: Taken) -> bool:
        return (
            load.memory_mib + others.memory_mib + size.memory_mib > limits.memory_mib
            or load.vcpus + others.vcpus + size.vcpus > limits.vcpus > 0
        )

    demand = reservation.demand_of_node(state, vm.node)
    if not is_too_much(demand.by_replica_node.get(node, Taken(0, 0))):
        return False
    earlier = (
        other
        for other in reservation.vms_reserved_on(state, node)
        if other.node == vm.node and other.uuid < vm.uuid
    )
    return vm.standby_on(node) is None or is_too_much(reservation.total_size(earlier))


def _splits_group(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether a failover to `node` would separate the VM from its affinity group.

    Among the group's highly available VMs, the VM with the lowest UUID chooses its replica nodes
    freely. The other VMs should have their replicas on the same nodes.
    """
    for constraint in affinity.group_constraints(state, vm, "together"):
        members = (state.vms[uuid] for uuid in sorted(constraint.others.get(vm.node, ())))
        first = next((member for member in members if member.spec.ha is HaMode.RESTART), None)
        if first and first.uuid < vm.uuid and first.standbys and not first.standby_on(node):
            return True
    return False
