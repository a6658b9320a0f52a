"""Measures each node's *silence*: the time since the node last renewed its lease. Pure.

Every node keeps these measurements on its own monotonic clock. A node sees a renewal only after the
renewal was sent, so the measured silence never exceeds the real silence, on any node. A new leader
can therefore use the measurements that it made as a follower. That saves time when the failed host
was the previous leader.

An outage is a long period in which this node knew no leader. It is a *cold start* if the
surviving hosts have booted meanwhile. The restart of a daemon earns a missing node no extra time.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.scheduler.ha.timings import HaTimings
from blixard.state.cluster import ClusterState
from blixard.state.ha.host_failures import has_missed_cold_start
from blixard.state.ha.leases import is_restarting

_RENEWALS_AFTER_OUTAGE = 2
"""The number of renewals that prove that a node has returned after an outage.

One renewal is not enough, because that renewal may have been sent before the outage.
"""


class Sighting(Value, frozen=True):
    """The sequence number of a lease's newest renewal, and when this node first saw it.

    After an outage, the lease's node counts as missing until `renewal` reaches `back_at`.
    """

    renewal: int
    since_ms: int
    back_at: int = 0


class LeaseWatch(Value, frozen=True):
    """One node's measurements at `now_ms`.

    :param sightings: by node name.
    :param quorum_ms: when this node last knew a leader; None if it has known none yet.
    :param leader_since_ms: since when this node has been the leader; None if it is not the leader.
    :param missing_since_cold_start: the nodes that have not returned since a cold start.
    :param is_outage_unplanned: whether no restart of a daemon explains the latest outage.
    """

    now_ms: int = 0
    sightings: dict[str, Sighting] = {}
    quorum_ms: int | None = None
    leader_since_ms: int | None = None
    missing_since_cold_start: frozenset[str] = frozenset()
    is_outage_unplanned: bool = False

    def silence_ms(self, node: str, renewal: int) -> int:
        """Return how long `renewal` has been the node's newest renewal; 0 if it was not seen."""
        sighting = self.sightings.get(node)
        if sighting is None or sighting.renewal != renewal:
            return 0
        return self.now_ms - sighting.since_ms

    def is_missing_since_outage(self, node: str) -> bool:
        """Return whether the node has not returned since a cold start or an unplanned outage."""
        sighting = self.sightings.get(node)
        is_missing = sighting is not None and sighting.renewal < sighting.back_at
        return (is_missing and self.is_outage_unplanned) or node in self.missing_since_cold_start


def observe(
    watch: LeaseWatch,
    state: ClusterState,
    now_ms: int,
    *,
    has_leader: bool,
    is_leader: bool,
    timings: HaTimings,
) -> LeaseWatch:
    """Return the measurements for the current state. Call this at short, regular intervals.

    An outage restarts all measurements. The start of the daemon counts as an outage, and so does a
    long interval between two calls, because this node cannot know what happened meanwhile.

    :param now_ms: the monotonic time, which the caller must read after reading `state`.
    """
    after_outage = watch.quorum_ms is None or now_ms - watch.quorum_ms > timings.outage_ms
    is_unplanned = watch.is_outage_unplanned
    if (
        watch.quorum_ms is not None
        and watch.now_ms - watch.quorum_ms <= timings.outage_ms
        and after_outage
    ):
        is_unplanned = not any(is_restarting(state, voter.name) for voter in state.voters())
    sightings = {}
    for node, lease in state.leases.items():
        old = watch.sightings.get(node)
        if old is not None and lease.renewal < old.renewal:
            old = None  # The node was removed and has joined again, so its renewals count anew.
        if old is not None and old.renewal == lease.renewal and not after_outage:
            sightings[node] = old
            continue
        back_at = lease.renewal + _RENEWALS_AFTER_OUTAGE if after_outage else old and old.back_at
        if after_outage and lease.has_expired:
            back_at = 0  # The node had failed before the outage, so its failovers continue.
        sightings[node] = Sighting(renewal=lease.renewal, since_ms=now_ms, back_at=back_at or 0)
    leader_since_ms = watch.leader_since_ms
    if leader_since_ms is None or after_outage:
        leader_since_ms = now_ms
    return LeaseWatch(
        now_ms=now_ms,
        sightings=sightings,
        quorum_ms=now_ms if has_leader else watch.quorum_ms,
        leader_since_ms=leader_since_ms if is_leader else None,
        is_outage_unplanned=is_unplanned,
        missing_since_cold_start=frozenset(
            node
            for node in state.armed_by_node
            if (sighting := sightings.get(node)) and sighting.renewal < sighting.back_at
            if has_missed_cold_start(state, state.leases[node])
        ),
    )
