"""CPU topologies for tests, and the check that no dedicated core has two users."""

from __future__ import annotations

from collections import Counter

from blixard.model.cpu import NumaNode, Topology
from blixard.state.cluster import ClusterState


def topology(*cores: int, memory_mib: int = 4096) -> Topology:
    """Return a NUMA node for each number of cores. CPUs N and N + 100 are SMT siblings."""
    numbers = iter(range(sum(cores)))
    return tuple(
        NumaNode(number, tuple((cpu := next(numbers), cpu + 100) for _ in range(count)), memory_mib)
        for number, count in enumerate(cores)
    )


def contested_cpus(state: ClusterState) -> list[tuple[str, int]]:
    """Return each (node, CPU) that two VMs hold, or that a VM has taken from the host."""
    held = [each for vm in state.vms.values() for each in vm.cores or ()]
    users = Counter((each.node, cpu) for each in held for core in each.cores for cpu in core)
    for node, found in state.cpu_topologies.items():
        users.update((node, cpu) for numa in found for cpu in numa.cores[0])
    return [cpu for cpu, count in users.items() if count > 1]
