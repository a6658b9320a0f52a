"""Decides when guests stop in a host shutdown, and when the daemon may exit. Pure.

An *order* is a value of `autostart_order`. `peers` has the answer of each other node that responds.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from blixard.model.base import Value
from blixard.model.ha import LeaseState
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import PowerProgress
from blixard.model.vm import VmState
from blixard.scheduler.ha.coverage import keeps_quorum
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since

JOIN_SECONDS = 30.0
"""How long an ordered shutdown expects the other hosts to begin their shutdown."""


class ShutdownPlan(Value, frozen=True):
    """The time that all guests have together, and whether they stop in reverse start order."""

    seconds: float
    is_ordered: bool = False


def running_orders(vms: Iterable[VmRecord]) -> set[int]:
    """Return the orders of the VMs whose guests were last reported as running or paused."""
    active = (VmState.RUNNING, VmState.PAUSED)
    return {vm.spec.autostart_order for vm in vms if vm.report.state in active}


def remote_orders(
    state: ClusterState, peers: Mapping[str, PowerProgress], elapsed: float
) -> set[int]:
    """Return the orders of the guests that other hosts have yet to stop."""
    orders: set[int] = set()
    for node, progress in peers.items():
        if progress.is_shutting_down:
            orders.update(progress.stopping_orders)
        elif elapsed < JOIN_SECONDS:
            orders |= running_orders(state.vms_on(node))
    return orders


def lowest_due_order(
    plan: ShutdownPlan, all_orders: Collection[int], remaining: Collection[int], elapsed: float
) -> int:
    """Return the lowest order whose guests get the power button now.

    Each order has a latest start, so that a guest that hangs cannot use up the time of the others.
    The lowest order, which usually has the databases, gets at least half of the time.

    :param all_orders: of the cluster's guests at the beginning of the shutdown.
    :param remaining: of the guests that still run.
    """
    if not plan.is_ordered or len(all_orders) < 2 or 2 * elapsed >= plan.seconds:
        return 0
    overdue = int((len(all_orders) - 1) * 2 * elapsed / plan.seconds)
    return min(sorted(all_orders, reverse=True)[overdue], max(remaining, default=0))


def stay_seconds(
    state: ClusterState,
    node: str,
    peers: Mapping[str, PowerProgress],
    plan: ShutdownPlan,
    lease_seconds: float,
) -> float:
    """Return until when, from the beginning of the shutdown, other nodes need this daemon.

    A host that is shutting down too needs a quorum for its lease, and the replica nodes for its
    last writes. Any other node with armed VMs needs a quorum to announce its own shutdown, which
    may begin a moment later, or else to disarm its VMs.
    """
    if any(progress.stopping_orders for progress in peers.values()):
        return plan.seconds
    exposed = {
        name
        for name in state.armed_by_node
        if state.leases[name].state is LeaseState.ACTIVE and not unreachable_since(state, name)
    }
    if not exposed:
        return 0.0
    leaving = (name for name, progress in peers.items() if progress.is_shutting_down)
    must_disarm = exposed.intersection(peers) and not keeps_quorum(state, node, *leaving)
    return lease_seconds if must_disarm else lease_seconds / 3
