"""Records the CPU topology of each node, and answers which cores are free."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model.cpu import CoreAssignment, NumaNode, Topology
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def report(
    state: ClusterState, command: c.Command, body: ReportCpuTopology
) -> tuple[ClusterState, str]:
    """Record the topology of the proposing node."""
    node = command.proposer
    if node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="node")
    return replace(state, cpu_topologies=state.cpu_topologies.insert(node, body.topology)), node


def holders(state: ClusterState, node: str) -> list[tuple[VmRecord, CoreAssignment]]:
    """Return the VMs of all tenants that hold cores on a node, each with those cores."""
    vms = (state.vms[uuid] for uuid in sorted(state.core_users_by_node.get(node, ())))
    return [(vm, held) for vm in vms if (held := vm.cores_on(node))]


def free_cores(state: ClusterState, node: str, *, except_vm: str = "") -> Topology:
    """Return the cores and the memory of each NUMA node that are left to dedicate.

    The first core of each NUMA node is never dedicated. It remains for the host, for QEMU's own
    threads and for the other guests.
    """
    offered = (replace(numa, cores=numa.cores[1:]) for numa in state.cpu_topologies.get(node, ()))
    return without(offered, (held for vm, held in holders(state, node) if vm.uuid != except_vm))


def without(free: Iterable[NumaNode], assignments: Iterable[CoreAssignment]) -> Topology:
    """Return what remains free after the assignments."""
    cells = [cell for held in assignments for cell in held.cells]
    taken = {cpu for cell in cells for core in cell.cores for cpu in core}
    return tuple(
        replace(
            numa,
            cores=tuple(core for core in numa.cores if taken.isdisjoint(core)),
            memory_mib=numa.memory_mib
            - sum(cell.memory_mib for cell in cells if cell.number == numa.number),
        )
        for numa in free
    )


def shared_cpus(state: ClusterState, node: str) -> tuple[int, ...]:
    """Return the host CPUs that are not dedicated; empty if the node has no dedicated cores."""
    if not (held := [assignment for _, assignment in holders(state, node)]):
        return ()
    left = without(state.cpu_topologies.get(node, ()), held)
    return tuple(sorted(cpu for numa in left for core in numa.cores for cpu in core))
