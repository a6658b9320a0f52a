"""Decides when a lease expires, and when to query a node's BMC for its power state. Pure.

A node's *silence* is the time since the last renewal of its lease. A *ban* makes the cluster refuse
a node's renewals while the leader cuts the host's power. An *armed* VM is a VM that its node will
fence if the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.base import Value
from blixard.model.ha import LeaseState
from blixard.model.replicated.ha import ExpireLease, LeaseRecord, LiftBan
from blixard.scheduler.ha import grace
from blixard.scheduler.ha.brakes import cluster_brake
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState
from blixard.state.pools import power_fencing


class BmcQuery(Value, frozen=True):
    """A silent node whose BMC, if it has one, should be asked for the power state.

    The answer "off" justifies ``ExpireLease(node, renewal, FencedBy.BMC)``. `may_power_off` means
    that the node has been silent for longer than its lease lasts, and that only a power-off lets
    its VMs fail over. The leader may then ban the node's renewals and cut the power.
    """

    node: str
    renewal: int
    may_power_off: bool = False


def fencing_wait_ms(lease: LeaseRecord, timings: HaTimings) -> int:
    """Return the longest time from a node's last renewal until it has fenced its armed VMs."""
    return lease.fenced_after_ms + timings.margin_ms


def plan_expiries(
    state: ClusterState, watch: LeaseWatch, timings: HaTimings
) -> list[ExpireLease | LiftBan]:
    """Return the commands that expire timed-out leases and lift bans that are no longer needed."""
    commands: list[ExpireLease | LiftBan] = [
        ExpireLease(node=lease.node, renewal=lease.renewal)
        for lease, silence_ms in _overdue_leases(state, watch, timings)
        if lease.fences_itself and not lease.has_expired
        if silence_ms >= fencing_wait_ms(lease, timings)
    ]
    banned = sorted(
        node for node, lease in state.leases.items() if lease.state is LeaseState.BANNED
    )
    if banned and watch.leader_since_ms is not None:
        queries = plan_bmc_queries(state, watch, timings)
        due = {query.node for query in queries if query.may_power_off}
        commands += (
            LiftBan(node=node, renewal=state.leases[node].renewal)
            for node in banned
            if node not in due
        )
    return commands


def plan_bmc_queries(state: ClusterState, watch: LeaseWatch, timings: HaTimings) -> list[BmcQuery]:
    """Return the nodes whose BMC should be asked now."""
    return [
        BmcQuery(
            node=lease.node,
            renewal=lease.renewal,
            # A host with a watchdog keeps its power until the lease has expired, so that a faulty
            # BMC cannot delay the VMs for which the expiry is enough.
            may_power_off=(lease.has_expired or not lease.fences_itself)
            and silence_ms >= lease.lease_ms + timings.margin_ms
            and not cluster_brake(state, watch),
        )
        for lease, silence_ms in _overdue_leases(state, watch, timings)
        # A host that is off runs no guests, so the question need not wait for an extended lease.
        if watch.silence_ms(lease.node, lease.renewal)
        >= grace.grace_ms(lease, watch, timings) + timings.ask_bmc_ms
    ]


def _overdue_leases(
    state: ClusterState, watch: LeaseWatch, timings: HaTimings
) -> Iterator[tuple[LeaseRecord, int]]:
    """Yield each lease that may need a BMC query or an expiry, with its node's silence.

    Nodes without armed VMs are skipped, and so are expired leases unless a VM needs power fencing.
    A node gets a grace period after a clean host shutdown, or after the cluster had no leader for a
    long time. That period is subtracted from the silence.
    """
    since_ms = watch.leader_since_ms
    if state.ha_disarmed or since_ms is None or watch.now_ms - since_ms < timings.new_leader_ms:
        return
    for node in sorted(state.armed_by_node):
        lease = state.leases[node]
        silence_ms = watch.silence_ms(node, lease.renewal)
        grace_ms = grace.grace_ms(lease, watch, timings)
        is_fenced = lease.has_expired and not power_fencing.is_needed(state, node)
        if silence_ms >= grace_ms and not is_fenced:
            yield lease, silence_ms - max(grace_ms, grace.extension_ms(lease))
