"""Records the nodes whose clock is wrong. A guest that migrates there would get the wrong time."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def report(
    state: ClusterState, command: c.Command, body: c.ReportClock
) -> tuple[ClusterState, str]:
    """Record whether the clock of the proposing node differs from that of most voters."""
    node, known = command.proposer, state.wrong_clocks
    if node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="node")
    nodes = known.insert(node) if body.wrong else known.discard(node)
    return replace(state, wrong_clocks=nodes), node


def clock_skew_error(state: ClusterState, node: str) -> str:
    """Return a message with the remedy if the node's clock is known to be wrong, or else ''."""
    if node not in state.wrong_clocks:
        return ""
    return (
        f"the clock of node {node} is wrong (see blixard cluster status): correct it there with "
        "timedatectl set-ntp true or chronyc makestep"
    )
