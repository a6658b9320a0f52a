"""Compares the links that the nodes report for a network with a host bridge."""

from __future__ import annotations

from blixard.model.replicated.health import BridgeLink
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import working_networks_on


def smaller_mtus(state: ClusterState, network: str) -> tuple[dict[str, int], int]:
    """Return the MTU of each node that lacks the network's largest MTU, and that largest MTU."""
    mtus = {node: link.mtu for node, link in _links(state, network).items() if link.mtu}
    largest = max(mtus.values(), default=0)
    return {node: mtu for node, mtu in mtus.items() if mtu < largest}, largest


def degraded_nodes(state: ClusterState, network: str) -> dict[str, str]:
    """Return the fault of each node on which the network works with limits, in name order."""
    smaller, largest = smaller_mtus(state, network)
    faults = {}
    for node, link in _links(state, network).items():
        mtu_fault = f"the MTU is {link.mtu} instead of {largest}" if node in smaller else ""
        faults[node] = ", and ".join(filter(None, (link.degraded, mtu_fault)))
    return {node: fault for node, fault in faults.items() if fault}


def _links(state: ClusterState, network: str) -> dict[str, BridgeLink]:
    return {
        node: link
        for node in sorted(state.health)
        if (link := (state.health[node].bridge_links or {}).get(network)) is not None
        and node in state.nodes
        and network in working_networks_on(state, state.nodes[node])
    }
