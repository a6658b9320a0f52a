"""Explains why a VM cannot have its dedicated cores."""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.cpus.allocation import allocate, demand
from blixard.state.cpus.inventory import free_cores
from blixard.state.cpus.reservation import takes_reserve

FIELD = "spec.dedicated_cpus"


def shortage(state: ClusterState, vm: VmRecord, node: str, *, is_failover: bool = False) -> str:
    """Return why a node cannot dedicate cores to a VM, or ''. No placement rule relaxes this."""
    if not vm.spec.dedicated_cpus:
        return ""
    if node not in state.cpu_topologies:
        return f"node {node} has not reported its CPU topology, so it cannot dedicate cores"
    if (wanted := allocate(state, vm, node)) is None:
        cores = demand(vm).vcpus
        if sum(len(numa.cores) for numa in free_cores(state, node, except_vm=vm.uuid)) < cores:
            return (
                f"node {node} has too few free cores for VM {vm.name}, which needs {cores} (the "
                "host keeps one core of each NUMA node, and a stopped VM keeps its cores)"
            )
        return (
            f"the free cores and memory of node {node} are spread over its NUMA nodes in a way "
            f"that does not fit VM {vm.name}"
        )
    if not is_failover and takes_reserve(state, vm, wanted):
        return (
            f"the free cores of node {node} that VM {vm.name} needs are reserved for the failover "
            "of a VM with high availability"
        )
    return ""


def start_blocker(vm: VmRecord) -> str:
    """Return why a VM cannot start with the cores that it holds, or ''."""
    held = vm.cores_on(vm.node)
    if not vm.spec.dedicated_cpus or (held and len(held.cores) >= vm.spec.most_vcpus):
        return ""
    return (
        f"VM {vm.name} lacks its dedicated cores on node {vm.node}: migrate the VM, or run "
        f"'blixard vm update {vm.name} --no-dedicated-cpus'"
    )
