"""The capacity that a node reserves for the highly available VMs whose replicas it stores.

Only one node is assumed to fail at a time. The VMs are therefore grouped by the node on which they
run, and only enough CPUs and memory for the largest group are reserved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.state.cluster import ClusterState
from blixard.state.indexes import node_load
from blixard.state.indexes.failover_demand import NO_DEMAND, Demand, combine, demand_of_vm


def demand_of_node(state: ClusterState, source: str) -> Demand:
    """Return what the VMs of `source`, including the migrating VMs, need if that node fails."""
    demand = state.failover_demand.get(source, NO_DEMAND)
    for uuid in demand.migrating:
        demand = combine(demand, demand_of_vm(state.vms[uuid], state.operations), 1)
    return demand


def vms_reserved_on(state: ClusterState, node: str) -> Iterator[VmRecord]:
    """Yield the running VMs that may fail over to `node` and are not yet part of its load."""
    for uuid in state.replicas_by_node.get(node, ()):
        vm = state.vms[uuid]
        if (
            vm.spec.ha is HaMode.RESTART
            and node_load.is_on(vm, state.operations)
            and node not in node_load.loads_of_vm(vm, state.operations)
        ):
            yield vm


def total_size(vms: Iterable[VmRecord]) -> Taken:
    """Return the CPUs and memory that the guests need together."""
    sizes = [taken_of_host(vm) for vm in vms]
    return Taken(sum(size.vcpus for size in sizes), sum(size.memory_mib for size in sizes))


def reserved(state: ClusterState, node: str, *, except_vm: str = "") -> Taken:
    """Return the CPUs and memory that `node` keeps free for a failover.

    The VMs of a cordoned node do not count. Those VMs are being drained, and the capacity reserved
    for their failover could otherwise block their migration to `node`.
    """
    excepted, sums = state.vms.get(except_vm), []
    for source in state.failover_demand if node in state.replicas_by_node else ():
        demand = demand_of_node(state, source)
        if excepted is not None and excepted.node == source:
            demand = combine(demand, demand_of_vm(excepted, state.operations), -1)
        if node in demand.by_replica_node and source not in state.cordons:
            sums.append(demand.by_replica_node[node])
    return Taken(
        max((size.vcpus for size in sums), default=0),
        max((size.memory_mib for size in sums), default=0),
    )
