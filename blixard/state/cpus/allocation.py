"""Chooses the dedicated cores for a VM. Plans and rules share this code, so that they agree."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.cpu import CoreAssignment, Topology, split_evenly
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken
from blixard.state.cluster import ClusterState
from blixard.state.cpus import inventory
from blixard.state.indexes import node_load


def demand(vm: VmRecord) -> Taken:
    """Return the cores and the memory that a VM needs, including what it can get by hot-plug."""
    vcpus, memory_mib = taken(vm)
    return Taken(max(vcpus, vm.spec.most_vcpus), max(memory_mib, vm.spec.most_memory_mib))


def allocate(
    state: ClusterState, vm: VmRecord, node: str, free: Topology | None = None
) -> CoreAssignment | None:
    """Return the cores of a VM on a node, or None if they do not fit. A VM keeps those it holds.

    :param free: what to choose from; by default, all that no other VM holds.
    """
    if free is None:
        free = inventory.free_cores(state, node, except_vm=vm.uuid)
    held, needs = vm.cores_on(node), demand(vm)
    if held and is_free(held, free) and _size(held) == needs:
        return held
    attempts = (_place(node, needs, count, free, held) for count in _cell_counts(vm, node, free))
    return next(filter(None, attempts), None)


def is_free(held: CoreAssignment, free: Topology) -> bool:
    """Return whether the host still has the cores, and no other VM holds them."""
    cores = {(numa.number, core) for numa in free for core in numa.cores}
    return all((cell.number, core) in cores for cell in held.cells for core in cell.cores)


def forfeited_vcpus(state: ClusterState, node: str, vm: VmRecord | None = None) -> int:
    """Return the capacity that a node loses because its dedicated cores are not overcommitted.

    The vCPUs of a running holder are part of the node's load, and are not subtracted twice.

    :param vm: a VM to count as running on the node.
    """
    counted = [
        (other, held, node_load.is_on(other, state.operations))
        for other, held in inventory.holders(state, node)
        if vm is None or other.uuid != vm.uuid
    ]
    if vm is not None and vm.spec.dedicated_cpus and (wanted := allocate(state, vm, node)):
        counted.append((vm, wanted, True))
    host_cpus = sum(len(core) for _, held, _ in counted for core in held.cores)
    in_load = sum(taken(holder).vcpus for holder, _, is_on in counted if is_on)
    return host_cpus * state.placement_rules.cpus_per_mille // 1000 - in_load


def _size(held: CoreAssignment) -> Taken:
    return Taken(len(held.cores), sum(cell.memory_mib for cell in held.cells))


def _cell_counts(vm: VmRecord, node: str, free: Topology) -> list[int]:
    """Return the possible numbers of guest NUMA nodes, best first.

    A guest keeps the NUMA nodes that it has started with, also on the target of a migration.
    """
    cores = demand(vm).vcpus
    counts = list(range(1, min(len(free), cores) + 1))
    if (current := vm.cores_on(vm.node)) and (vm.report.boot_revision or vm.report.saved):
        return [min(len(current.cells), cores), *(counts if node == vm.node else ())]
    return counts


def _place(
    node: str, needs: Taken, count: int, free: Topology, held: CoreAssignment | None
) -> CoreAssignment | None:
    """Put each of `count` cells on the fullest NUMA node that fits, to leave room for large VMs."""
    own = set(held.cores) if held else set()
    cells = []
    sizes = split_evenly(needs.vcpus, count), split_evenly(needs.memory_mib, count)
    for cores, memory_mib in zip(*sizes, strict=True):
        # With one NUMA node, the node's capacity rules decide about the memory.
        fitting = [
            numa
            for numa in free
            if len(numa.cores) >= cores and (numa.memory_mib >= memory_mib or len(free) == 1)
        ]
        if not fitting:
            return None
        best = min(fitting, key=lambda numa: (own.isdisjoint(numa.cores), len(numa.cores)))
        chosen = sorted(best.cores, key=lambda core: core not in own)[:cores]
        cell = replace(best, cores=tuple(sorted(chosen)), memory_mib=memory_mib)
        cells.append(cell)
        free = inventory.without(free, [CoreAssignment(node=node, cells=(cell,))])
    return CoreAssignment(node=node, cells=tuple(cells))
