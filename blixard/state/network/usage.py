"""Decides which VMs may use a network, and on which nodes.

If a node's settings define a network with the same name as a cluster network, the cluster network
takes precedence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from blixard.model.errors import Code
from blixard.model.network import NetworkKind
from blixard.model.replicated.health import HEALTHY
from blixard.model.replicated.members import has_tcp_path
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.vm import NAT_NETWORK, NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def networks_on(state: ClusterState, node: NodeRecord) -> tuple[str, ...]:
    """Return the networks that a node offers: the built-in, configured and cluster networks."""
    if not state.networks:
        return node.all_networks
    local = (name for name in node.all_networks if name not in state.networks)
    shared = (
        name
        for name, network in state.networks.items()
        if not network.spec.nodes or node.name in network.spec.nodes
    )
    return (*local, *sorted(shared))


def working_networks_on(state: ClusterState, node: NodeRecord) -> tuple[str, ...]:
    """Return the networks that a node offers, and has not reported as unavailable."""
    unavailable = state.health.get(node.name, HEALTHY).networks
    return tuple(name for name in networks_on(state, node) if name not in unavailable)


def has_networks_of(state: ClusterState, node: str, vm: VmRecord) -> bool:
    """Return whether a node can provide all networks of a VM."""
    working = working_networks_on(state, state.nodes[node])
    return all(nic.network in working for nic in vm.spec.nics)


def unavailable_nodes(state: ClusterState, network: str) -> dict[str, str]:
    """Return the report of each node that offers a network but cannot provide it, in name order."""
    return {
        node: state.health[node].networks[network]
        for node in sorted(state.health)
        if network in state.health[node].networks
        and node in state.nodes
        and network in networks_on(state, state.nodes[node])
    }


def unavailable_reason(state: ClusterState, node: str, nics: Iterable[NicSpec]) -> str:
    """Return why a node cannot provide the network of one of the interfaces, or ''."""
    problems = state.health.get(node, HEALTHY).networks
    for nic in nics:
        if problem := problems.get(nic.network):
            return f"network {nic.network} is unavailable on node {node}, because {problem}"
    return ""


def has_gateway(state: ClusterState, network: str) -> bool:
    """Return whether a network is a VXLAN network with a gateway."""
    return network in state.networks and bool(state.networks[network].spec.gateway)


def supports_forwards(state: ClusterState, network: str) -> bool:
    """Return whether a host can forward ports to the guests on a network."""
    return network == NAT_NETWORK or has_gateway(state, network)


def have_direct_path(state: ClusterState, first: str, second: str) -> bool:
    """Return whether two nodes reach each other directly in both directions, as VXLAN needs."""
    one, other = state.members.get(first), state.members.get(second)
    return one is None or other is None or (has_tcp_path(one, other) and has_tcp_path(other, one))


def path_blocker(
    state: ClusterState, network: str, node: str, uuid: str, ignored_nodes: Collection[str] = ()
) -> str:
    """Return why the VM `uuid` could not reach a VXLAN network's other VMs from `node`, or ''."""
    record = state.networks.get(network)
    if record is None or record.spec.kind is not NetworkKind.VXLAN:
        return ""
    for other in sorted(name for name in state.nodes if not have_direct_path(state, node, name)):
        if other in ignored_nodes:
            continue
        for vm in ClusterState.vms_on(state, other):
            if vm.uuid != uuid and any(nic.network == network for nic in vm.spec.nics):
                return (
                    f"network {network} has VMs on node {other}, which has no direct path to node "
                    f"{node}: VXLAN does not pass through NAT or a relay"
                )
    return ""


def check(state: ClusterState, vm: VmRecord, old: VmRecord | None) -> None:
    """Check that a new or changed VM may use its networks.

    :raises Refused: FAILED_PRECONDITION for another tenant's network; CONFLICT if a network was
        deleted or removed from the node after the request was validated.
    """
    old_networks = set() if old is None else {nic.network for nic in old.spec.nics}
    for position, nic in enumerate(vm.spec.nics):
        network = state.networks.get(nic.network)
        if network is not None and not network.spec.admits(vm.owner):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"network {nic.network} belongs to another tenant than {vm.owner}: connect VM "
                f"{vm.name} to another network",
                field=f"spec.nics[{position}].network",
            )
        is_new = nic.network not in old_networks
        if is_new and nic.network not in networks_on(state, state.nodes[vm.node]):
            message = f"network {nic.network} was changed concurrently"
            raise Refused(Code.CONFLICT, message, field="spec.nics")


def uplink_losses(state: ClusterState, node: str, vm: VmRecord) -> int:
    """Return how often the least stable of a VM's networks has recently failed on a node."""
    losses = state.health.get(node, HEALTHY).uplink_losses or {}
    return max((losses.get(nic.network, 0) for nic in vm.spec.nics), default=0)
