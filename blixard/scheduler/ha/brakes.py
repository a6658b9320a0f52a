"""The conditions under which the leader starts no failover after a node's lease expires. Pure.

Such a condition is called a *brake*.
"""

from __future__ import annotations

from blixard.model.ha import LeaseState
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import DISARMED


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


def lost_nodes(state: ClusterState, watch: LeaseWatch) -> list[str]:
    """Return the nodes whose lease has expired or is about to expire.

    The leases of nodes that fail together expire seconds apart. If only expired leases counted, the
    VMs of the first node would fail over before `cluster_brake` notices how many nodes have failed.
    """
    return sorted(
        node
        for node, lease in state.leases.items()
        if lease.state in {LeaseState.EXPIRED, LeaseState.BANNED}
        or (
            lease.state is LeaseState.ACTIVE
            and 2 * watch.silence_ms(node, lease.renewal) > lease.lease_ms
            and node in state.armed_by_node
        )
    )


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
