"""Provides a node's clocks and the loop that polls the other members' clocks."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

from blixard.config.settings import Settings
from blixard.consensus.raft.membership import Membership
from blixard.model.replicated.members import MemberRecord
from blixard.model.requests import HealthCheckReply, HealthCheckRequest
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.services.base.node_context import PeerCaller
from blixard.state.cluster import ClusterState


def unix_ms() -> int:
    """Return Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def monotonic_seconds() -> float:
    """Return the time of a monotonic clock that keeps running during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def make_clocks(
    settings: Settings, local_now_ms: Callable[[], int], state: Callable[[], ClusterState]
) -> Clocks:
    """Create the tracker of the members' clocks, which initially knows only the local clock.

    :param state: returns the latest applied state.
    """

    name = settings.node.name

    def local_id() -> int:
        local_member = state().members.get(name)
        return 0 if local_member is None else local_member.id

    return Clocks(
        name,
        local_now_ms,
        monotonic=monotonic_seconds,
        voters=lambda: {member.id for member in state().voters()},
        local_id=local_id,
        steps_down_on_skew=settings.consensus.engine != "etcd",  # etcd has no leadership transfer
    )


def make_clock_loop(
    name: str,
    clocks: Clocks,
    *,
    state: Callable[[], ClusterState],
    call_peer: PeerCaller,
    membership: Membership,
    on_polled: Callable[[], Awaitable[None]],
    on_failure: Callable[[BaseException], None],
) -> ClockLoop:
    """Create the loop that updates `clocks` by polling the other members."""

    async def read_clock(member: MemberRecord) -> int:
        reply = await call_peer(member.name, HealthCheckRequest())
        assert isinstance(reply, HealthCheckReply)
        return reply.now_ms

    ports = ClockPorts(
        node=name,
        clocks=clocks,
        state=state,
        read_clock=read_clock,
        membership=membership,
        on_polled=on_polled,
    )
    return ClockLoop(ports, on_failure=on_failure)
