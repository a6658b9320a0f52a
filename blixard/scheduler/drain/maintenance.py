"""Decides whether an owner gets the maintenance lock, and so may take hosts down. Pure."""

from __future__ import annotations

from collections.abc import Set

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.maintenance import MaintenanceLock
from blixard.model.replicated.maintenance import AcquireMaintenanceLock
from blixard.model.requests import AcquireMaintenanceLockRequest
from blixard.state.activities.node_activities import shutdown_reason
from blixard.state.cluster import ClusterState
from blixard.state.nodes.links import describe_cut, largest_quorum
from blixard.state.nodes.log_disks import slowest_needed_voter


def plan_acquisition(
    state: ClusterState,
    request: AcquireMaintenanceLockRequest,
    *,
    voters: Set[str],
    ready: Set[str],
    age_ms: int,
) -> AcquireMaintenanceLock:
    """Return the command that grants the lock.

    :param voters: the voters of the current Raft configuration.
    :param ready: the members that have just responded, and have caught up with the log.
    :raises BlixardError: NOT_FOUND for an unknown node, or FAILED_PRECONDITION with a reason.
    """
    nodes = set(request.nodes)
    if unknown := nodes.difference(state.members):
        raise BlixardError(Code.NOT_FOUND, f"there is no member {min(unknown)}", field="nodes")
    # A host that shuts down keeps voting until its guests have stopped.
    down = {name for name in state.members if name not in ready or shutdown_reason(state, name)}
    lock = state.maintenance_lock
    other = lock if lock is not None and lock.owner != request.owner else None
    if other is not None:
        _check_takeover(other, down, age_ms, take_over=request.take_over)
    if not request.allow_quorum_loss:
        _check_quorum(voters, nodes, down)
        _check_links(state, voters, nodes, down)
        _check_log_disks(state, nodes, down)
    return AcquireMaintenanceLock(
        owner=request.owner,
        reason=request.reason,
        nodes=tuple(sorted(nodes)),
        ttl_seconds=request.ttl_seconds,
        allow_quorum_loss=request.allow_quorum_loss,
        replaces=other,
    )


def _check_takeover(lock: MaintenanceLock, down: Set[str], age_ms: int, *, take_over: bool) -> None:
    reason = Reason.MAINTENANCE_LOCKED
    if not lock.is_expired(age_ms):
        advice = "wait until that maintenance has ended"
    elif missing := sorted(down & set(lock.nodes)):
        # The owner may have no other way to the cluster than the host that it is rebooting.
        advice = f"wait for {', '.join(missing)} to come back"
    elif take_over:
        return
    else:
        reason, advice = Reason.MAINTENANCE_LOCK_EXPIRED, "the lock has expired"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"{lock.describe()}: {advice}. If the owner is no longer at work, run "
        f"'blixard node lock release {lock.owner}'",
        reason=reason,
    )


def _check_quorum(voters: Set[str], nodes: Set[str], down: Set[str]) -> None:
    remaining, needed = len(voters - nodes - down), len(voters) // 2 + 1
    if remaining >= needed or not voters & nodes:
        return
    if len(voters - nodes) >= needed:
        advice = f"Bring back {', '.join(sorted((voters & down) - nodes))} first"
    else:
        advice = "Add voters, take fewer hosts down at once, or use --allow-quorum-loss"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"the cluster would lose its quorum without {', '.join(sorted(voters & nodes))}: "
        f"{remaining} of {len(voters)} voters would remain, and a quorum needs {needed}. {advice}",
        reason=Reason.QUORUM_NEEDS_NODE,
    )


def _check_links(state: ClusterState, voters: Set[str], nodes: Set[str], down: Set[str]) -> None:
    remaining = voters - nodes - down
    if voters & nodes and 2 * largest_quorum(state, remaining) <= len(voters):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the cluster would lose its quorum without {', '.join(sorted(voters & nodes))}, "
            f"because {describe_cut(state, remaining)} is down. Repair that link first",
            reason=Reason.QUORUM_NEEDS_NODE,
        )


def _check_log_disks(state: ClusterState, nodes: Set[str], down: Set[str]) -> None:
    """Refuse to make the quorum depend on a very slow disk, unless it already does."""
    before, after = slowest_needed_voter(state, down), slowest_needed_voter(state, {*nodes, *down})
    if after and after.is_critical and not (before and before.is_critical):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"leases could expire without {', '.join(sorted(nodes))}, because {after.describe()}. "
            "Reduce the load on that disk or repair it first",
            reason=Reason.QUORUM_NEEDS_NODE,
        )
