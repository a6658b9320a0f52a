"""Rules for the first command of a log, and for each node's description of itself."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.nodes import witness
from blixard.state.outcome import Refused
from blixard.state.replay_levels import MEMBERS_LEVEL
from blixard.state.tables import vms as vm_table


def initialise(
    state: ClusterState, command: c.Command, body: c.Initialise
) -> tuple[ClusterState, str]:
    """Initialise the cluster. The log must not belong to a cluster yet."""
    if state.cluster_id:
        raise Refused(Code.ALREADY_EXISTS, f"this log belongs to cluster {state.cluster_id}")
    state = replace(state, cluster_id=body.cluster_id, result_window_ms=body.result_window_ms)
    if command.level >= MEMBERS_LEVEL:
        state = replace(state, level=command.level)
    return state, body.cluster_id


def put(state: ClusterState, command: c.Command, body: c.PutNode) -> tuple[ClusterState, str]:
    """Record a node's description of itself."""
    if (member := state.members.get(body.node.name)) is not None and member.is_witness:
        return witness.with_description(state, member, body.node), member.name
    old, new = state.nodes.get(body.node.name), body.node
    nodes = state.nodes.insert(new.name, new)
    if old is None or old.memory_mib != new.memory_mib:
        return vm_table.with_nodes(state, nodes), new.name
    return replace(state, nodes=nodes), new.name


def check_proposer(state: ClusterState, command: c.Command, body: c.PutNode) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for the description of another node.
    """
    if body.node.name != command.proposer:
        raise Refused(
            Code.PERMISSION_DENIED, "a node may report only its own description", field="node.name"
        )
