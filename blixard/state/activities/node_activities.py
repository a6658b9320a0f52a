"""Answers questions about a node from the table of activities."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from blixard.model.ha import LeaseState
from blixard.state.activities.admissions import NODE_ADMISSIONS
from blixard.state.activities.kinds import NodeAction, NodeActivity
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import CATCH_UP_LEVEL

_OBSTACLES = {
    action: row.refusing(NodeActivity) + row.waits for action, row in NODE_ADMISSIONS.items()
}


def activities(state: ClusterState, node: str) -> list[NodeActivity]:
    """Return the node's activities that are in progress."""
    return [activity for activity in NodeActivity if _MESSAGES[activity](state, node, "")]


def blocker(state: ClusterState, node: str, action: NodeAction, vm_name: str = "") -> str:
    """Return why an activity of the node refuses or delays the action, or ''.

    :param vm_name: the VM that the action concerns, because a cordon can admit VMs by name.
    """
    for activity in _OBSTACLES[action]:
        if message := _MESSAGES[activity](state, node, vm_name):
            return message
    return ""


def shutdown_reason(state: ClusterState, node: str) -> str:
    """Return a message if the node has announced the shutdown of its host, or ''."""
    lease = state.leases.get(node)
    has_announced = node in state.host_shutdowns or (
        lease is not None and lease.state is LeaseState.SHUT_DOWN
    )
    return f"the host of node {node} is shutting down or off" if has_announced else ""


def _cordon_message(state: ClusterState, node: str, vm_name: str) -> str:
    """Return a message if the node has a cordon that does not admit the VM, or else ''."""
    record = state.cordons.get(node)
    if record is None or vm_name in (record.admitted_vms or ()):
        return ""
    because = f" ({record.reason})" if record.reason else ""
    return (
        f"node {node} is cordoned{because}: no VM is placed or started there until you run "
        f"'blixard node uncordon {node}'"
    )


def _recovery_message(state: ClusterState, node: str) -> str:
    """A host that returns after the end of the pause is paused until it has caught up."""
    if state.restore_pause:
        return "the cluster is paused after a state restore"
    is_awaited = state.level >= CATCH_UP_LEVEL and needs_scan(state, node)
    return f"node {node} has yet to compare its data with the recovered state" * is_awaited


_MESSAGES: Mapping[NodeActivity, Callable[[ClusterState, str, str], str]] = {
    NodeActivity.CORDON: _cordon_message,
    NodeActivity.HOST_SHUTDOWN: lambda state, node, _: shutdown_reason(state, node),
    NodeActivity.RECOVERY_PAUSE: lambda state, node, _: _recovery_message(state, node),
}
