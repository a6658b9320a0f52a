"""Converts a VM's dedicated cores to their description for a hypervisor backend. Pure."""

from __future__ import annotations

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState


def cpu_placement(
    state: ClusterState, vm: VmRecord, node: str, shared_cpus: tuple[int, ...]
) -> CpuPlacement:
    """Return where a guest runs on a node whose undedicated CPUs are `shared_cpus`."""
    if (held := vm.cores_on(node)) is None:
        return CpuPlacement(shared_cpus=shared_cpus)
    has_numa = len(state.cpu_topologies.get(node, ())) > 1
    return CpuPlacement(
        cores=held.cores,
        cells=len(held.cells),
        memory_nodes=tuple(cell.number for cell in held.cells) if has_numa else (),
        shared_cpus=shared_cpus,
    )
