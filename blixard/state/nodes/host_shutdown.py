"""Records the members whose hosts are shutting down or off, so that plans avoid them."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def report(
    state: ClusterState, command: c.Command, body: ReportHostShutdown
) -> tuple[ClusterState, str]:
    """Record or withdraw the announcement of the proposer, which may be a witness."""
    node, known = command.proposer, state.host_shutdowns
    if node not in state.nodes and node not in state.members:
        raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="node")
    nodes = known.insert(node) if body.is_shutting_down else known.discard(node)
    return replace(state, host_shutdowns=nodes), node
