"""Records the health of nodes, and describes what is wrong with an unhealthy node."""

from __future__ import annotations

from typing import Literal, NamedTuple

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.health import HEALTHY, NodeHealth, ReportHealth
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


class HostFault(NamedTuple):
    """A fault that keeps a node from starting any VM."""

    component: Literal["hypervisor", "data_disk"]
    reason: str
    remedy: str


def report(state: ClusterState, command: c.Command, body: ReportHealth) -> tuple[ClusterState, str]:
    """Record the health of the proposing node. A healthy node has no record."""
    node, table = command.proposer, state.health
    if node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="node")
    table = table.discard(node) if body.health == HEALTHY else table.insert(node, body.health)
    return replace(state, health=table), node


def health_of(state: ClusterState, node: str) -> NodeHealth:
    """Return the node's last report."""
    return state.health.get(node, HEALTHY)


def outdated_qemu_version(state: ClusterState, vm: VmRecord) -> int:
    """Return the major version of a guest's outdated QEMU; 0 if it is current or unknown."""
    return (health_of(state, vm.node).outdated_qemu or {}).get(vm.uuid, 0)


def host_faults(state: ClusterState, node: str) -> list[HostFault]:
    """Return the faults that make a node unhealthy.

    An unavailable pool is not among them, because the node can still run the VMs of other pools.
    """
    if (health := state.health.get(node)) is None:
        return []
    faults = (
        HostFault(
            "hypervisor",
            health.hypervisor,
            f"run 'systemctl restart libvirtd' on {node} (virtqemud on a host that uses it)",
        ),
        HostFault(
            "data_disk", health.data_disk, f"free space on that disk of {node}, or repair it"
        ),
    )
    return [fault for fault in faults if fault.reason]


def unhealthy_reason(state: ClusterState, node: str) -> str:
    """Return why a node is unhealthy and therefore gets no VMs, or ''."""
    if not (faults := host_faults(state, node)):
        return ""
    return f"node {node} is unhealthy ({', and '.join(fault.reason for fault in faults)})"
