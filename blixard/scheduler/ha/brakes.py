"""The conditions under which the leader starts no failover after a node's lease expires. Pure.

Such a condition is called a *brake*.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection

from msgspec import UNSET

from blixard.model.ha import LeaseState
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import DISARMED

JOINT_LOSS_MS = 60_000
"""Leases that expire further apart than this have no common cause."""


def cluster_brake(state: ClusterState, watch: LeaseWatch) -> str:
    """Return why no VM may fail over and no host may be powered off now, or ''."""
    if state.ha_disarmed:
        return DISARMED
    lost, total = lost_nodes(state, watch), len(state.members or state.nodes)
    if suggests_network_failure(state, len(lost)):
        return (
            f"{len(lost)} of {total} nodes have lost their lease ({', '.join(lost)}), which "
            "suggests a network failure"
        )
    return ""


def suggests_network_failure(state: ClusterState, lost_count: int) -> bool:
    """Return whether so many lost nodes stop all failovers."""
    return lost_count > 1 and 3 * lost_count > len(state.members or state.nodes)


def lost_nodes(
    state: ClusterState, watch: LeaseWatch, also_lost: Collection[str] = ()
) -> list[str]:
    """Return the largest group of nodes whose leases have expired together, or are about to.

    The leases of nodes that fail together expire seconds apart. If only expired leases counted, the
    VMs of the first node would fail over before `cluster_brake` notices how many nodes have failed.
    An earlier group counts for as long as its VMs wait for their failover.

    :param also_lost: nodes that are assumed to fail now.
    """
    lost_at_ms = dict.fromkeys(also_lost, state.age_ms)
    for node, lease in state.leases.items():
        has_armed_vms = node in state.armed_by_node
        if lease.state in {LeaseState.EXPIRED, LeaseState.BANNED}:
            at_ms = state.age_ms if lease.expired_age_ms is UNSET else lease.expired_age_ms
            if has_armed_vms or state.age_ms - at_ms < JOINT_LOSS_MS:
                lost_at_ms[node] = at_ms
        elif (
            lease.state is LeaseState.ACTIVE
            and 2 * watch.silence_ms(node, lease.renewal) > lease.lease_ms
            and has_armed_vms
        ):
            lost_at_ms[node] = state.age_ms
    nodes = sorted(lost_at_ms, key=lambda node: (lost_at_ms[node], node))
    times = sorted(lost_at_ms.values())
    groups = (
        nodes[first : bisect_left(times, at_ms + JOINT_LOSS_MS)]
        for first, at_ms in enumerate(times)
    )
    return sorted(max(groups, key=len, default=[]))


def joint_loss_end_ms(state: ClusterState) -> float:
    """Return the age of the state from which the next expired lease no longer counts as recent."""
    expiries = (lease.expired_age_ms for lease in state.leases.values())
    ends = (at_ms + JOINT_LOSS_MS for at_ms in expiries if at_ms is not UNSET)
    return min((end_ms for end_ms in ends if end_ms > state.age_ms), default=math.inf)


def vm_brake(vm: VmRecord, age_ms: int, timings: HaTimings) -> str:
    """Return why this VM may not fail over again yet, or ''.

    The limit stops a guest that crashes its host from taking down one host after another.

    :param age_ms: the current time on the cluster's monotonic clock (`ClusterState.age_ms`).
    """
    window_ms = timings.failover_window_ms
    recent = sum(age_ms - at_ms < window_ms for at_ms in vm.failover_ages_ms or ())
    if recent < timings.failovers_max:
        return ""
    return f"the VM has failed over {recent} times within {window_ms // 60_000} minutes"
