"""Records which nodes are unreachable. The observed state of their VMs may be out of date."""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def record_liveness(
    state: ClusterState, command: c.Command, body: c.NoteSilence
) -> tuple[ClusterState, str]:
    """Record that a node became unreachable or reachable.

    A node also counts as reachable again when it updates its own node record (`PutNode`).
    """
    node = state.nodes.get(body.node)
    if node is None:
        raise Refused(Code.NOT_FOUND, f"there is no node {body.node}", field="node")
    if (node.silent_since_ms is not UNSET) is not body.silent:
        node = replace(node, silent_since_ms=state.clock_ms if body.silent else UNSET)
        state = replace(state, nodes=state.nodes.insert(node.name, node))
    return state, node.name


def unreachable_since(state: ClusterState, node: str) -> int:
    """Return when the node was marked unreachable (Unix ms), or 0 if it is reachable."""
    record = state.nodes.get(node)
    return 0 if record is None or record.silent_since_ms is UNSET else record.silent_since_ms


def unreachable_reason(state: ClusterState, node: str) -> str:
    """Return a message that says since when the node is unreachable, or '' if it is reachable."""
    if not (since := unreachable_since(state, node)):
        return ""
    moment = datetime.fromtimestamp(since / 1000, UTC)
    return f"node {node} has been unreachable since {moment:%Y-%m-%d %H:%M:%S} UTC"
