"""Reads what the nodes have measured about the links between them. Pure.

A link is *cut* if two members do not reach each other at all, although both are up.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import combinations

from blixard.model.ha import LeaseState
from blixard.model.replicated.health import LinkFault
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.health import health_of


def link_faults(state: ClusterState, node: str) -> tuple[LinkFault, ...]:
    """Return a node's faulty links. The report of an unreachable node is out of date."""
    faults = () if unreachable_since(state, node) else health_of(state, node).link_faults
    return tuple(fault for fault in faults or () if fault.peer in state.members)


def _reports_cut(state: ClusterState, node: str, peer: str) -> bool:
    return peer in (health_of(state, node).cut_peers or ()) and not unreachable_since(state, node)


def is_cut(state: ClusterState, first: str, second: str) -> bool:
    """Return whether either of two members has reported that it cannot reach the other."""
    return _reports_cut(state, first, second) or _reports_cut(state, second, first)


def cut_peers(state: ClusterState, node: str) -> list[str]:
    """Return the sorted members whose link to `node` is cut."""
    suspects = {*(health_of(state, node).cut_peers or ()), *state.health}
    return sorted(peer for peer in suspects if peer in state.members and is_cut(state, node, peer))


def largest_quorum(state: ClusterState, voters: Collection[str]) -> int:
    """Return how many of these voters one leader among them would reach, including itself."""
    reached = (sum(not is_cut(state, leader, voter) for voter in voters) for leader in voters)
    return max(reached, default=0)


def describe_cut(state: ClusterState, voters: Collection[str]) -> str:
    """Name a cut link between two of these voters, or return ''."""
    pairs = combinations(sorted(voters), 2)
    return next((f"the link between {a} and {b}" for a, b in pairs if is_cut(state, a, b)), "")


def renews_through_peer(state: ClusterState, node: str) -> bool:
    """Return whether a node that does not answer the leader still renews its lease."""
    lease, since_ms = state.leases.get(node), unreachable_since(state, node)
    if not since_ms or lease is None or lease.state is not LeaseState.ACTIVE:
        return False
    # With a long lease, the last renewal of a dead node is still recent when the node is marked.
    is_recent = 2 * abs(state.clock_ms - lease.renewed_at_ms) < lease.lease_ms
    return is_recent and (lease.renewed_at_ms > since_ms or bool(cut_peers(state, node)))


def migration_link_blocker(state: ClusterState, source: str, target: str) -> str:
    """Return why the link that a migration would use does not work, or ''."""
    if not (state.health and (fault := _migration_fault(state, source, target))):
        return ""
    link = f"the link from node {source} to node {target} at {fault.address}"
    if fault.is_down:
        return f"{link} is down"
    # Nodes of the last release report lost echoes without confirming the loss with TCP.
    is_confirmed = fault.lost_bytes and upgrade_is_finished(state)
    return f"{link} drops large packets" if is_confirmed else ""


def _migration_fault(state: ClusterState, source: str, target: str) -> LinkFault | None:
    """Return the fault of the target's migration address, or else of the cluster address in use."""
    faults = {fault.address: fault for fault in link_faults(state, source) if fault.peer == target}
    if not faults:
        return None
    if address := health_of(state, target).migration_address:
        return faults.get(address)
    for address in state.members[target].addresses:
        if (fault := faults.get(address)) is None or fault.lost_bytes:
            return fault
    fallbacks = (faults[address] for address in state.members[target].addresses)
    return min(fallbacks, key=lambda fault: fault.is_down, default=None)
