"""The rule and the audit record of `CheckState`."""

from __future__ import annotations

from blixard.model.replicated.commands import Command
from blixard.model.replicated.state_check import CheckState
from blixard.state.cluster import ClusterState


def mark(state: ClusterState, command: Command, body: CheckState) -> tuple[ClusterState, str]:
    """Accept the command. `StateMachine` keeps the resulting state for hashing."""
    return state, ""


def audit_resource(state: ClusterState, body: CheckState) -> str:
    """Return the node that is resynchronized. A periodic check is not audited."""
    return f"node/{body.resync_node}" if body.resync_node else ""


def audit_fields(state: ClusterState, command: Command, body: CheckState) -> tuple[str, ...]:
    """Return the source of the new state."""
    return (f"source={body.resync_source}",)
