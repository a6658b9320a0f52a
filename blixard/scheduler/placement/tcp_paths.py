"""Checks that migration and replication have the direct TCP path that they need. Pure.

Nodes behind NAT may reach each other only over QUIC. Each node reports the nodes that it cannot
connect to over TCP. A path has a direction: the VM's node connects to the migration target or the
replica node.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import UNSET

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import StepRecord
from blixard.model.replicated.members import has_tcp_path
from blixard.scheduler.placement.replica_warnings import format_vm_names
from blixard.state.cluster import ClusterState


def can_connect(state: ClusterState, source: str, target: str) -> bool:
    """Return False if node `source` has found that it has no TCP path to node `target`."""
    members = state.members.get(source), state.members.get(target)
    return members[0] is None or members[1] is None or has_tcp_path(members[0], members[1])


def nodes_without_path(state: ClusterState, source: str) -> list[str]:
    """Return the sorted names of the nodes that node `source` cannot connect to over TCP."""
    member = state.members.get(source) if source in state.nodes else None
    if member is None or member.paths is UNSET or not member.paths.tcp_unreachable:
        return []
    return sorted(node for node in state.nodes if not can_connect(state, source, node))


def path_blocker(state: ClusterState, source: str, target: str, purpose: str) -> str:
    """Return why `source` cannot send a VM's data to `target`; '' if it can.

    :param purpose: 'migration' or 'replication'.
    """
    if can_connect(state, source, target):
        return ""
    return (
        f"node {source} has no direct TCP path to node {target}, which {purpose} needs: connect "
        "the nodes with a VPN or port forwarding"
    )


def replication_blocker(state: ClusterState, node: str) -> str:
    """Return a message if `node` has no TCP path to any other node for replication, or else ''."""
    blocked = nodes_without_path(state, node)
    if not blocked or not {node, *blocked}.issuperset(state.nodes):
        return ""
    return f"node {node} has no direct TCP path to any other node, which replication needs"


def check_replication(state: ClusterState, node: str, copies: int) -> tuple[str, ...]:
    """Return a warning if missing paths leave a VM on `node` with fewer than `copies` replicas.

    :raises BlixardError: FAILED_PRECONDITION if the VM wants replicas and can have none.
    """
    if not copies or not (blocked := nodes_without_path(state, node)):
        return ()
    if why := replication_blocker(state, node):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{why}: connect the nodes with a VPN or port forwarding, or use backups instead",
            field="spec.protect.copies",
            reason=Reason.NO_DIRECT_PATH,
        )
    if copies <= (possible := len(state.nodes) - 1 - len(blocked)):
        return ()
    why = path_blocker(state, node, blocked[0], "replication")
    return (f"only {possible} of {copies} replicas can be created: {why}",)


def one_way_warnings(state: ClusterState, source: str, target: str) -> Iterator[str]:
    """Yield a warning if a VM that migrates from `source` to `target` cannot migrate back."""
    if not can_connect(state, target, source):
        yield f"the VM cannot migrate back: node {target} has no direct TCP path to node {source}"


def one_way_plan_warnings(
    state: ClusterState, source: str, steps: Iterable[StepRecord]
) -> Iterator[str]:
    """Yield one warning for all VMs that cannot return to `source` after these steps."""
    if names := [step.name for step in steps if not can_connect(state, step.target, source)]:
        yield (
            f"{format_vm_names(names)} cannot return after the drain: the migration target has no "
            f"direct TCP path to node {source}"
        )
