"""Provides a node's clocks and the loop that polls the other members' clocks."""

from __future__ import annotations

import time
from collections.abc import Callable

from blixard.config.settings import Settings
from blixard.consensus.raft.membership import Membership
from blixard.model.member import MemberRecord
from blixard.model.requests import HealthCheckReply, HealthCheckRequest
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.services.base.node_context import Ask
from blixard.state.cluster import ClusterState


def unix_ms() -> int:
    """Return Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def steady_seconds() -> float:
    """Return the time of a monotonic clock that keeps running during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def clocks_of(
    settings: Settings, own_ms: Callable[[], int], state: Callable[[], ClusterState]
) -> Clocks:
    """Create the tracker of the members' clocks, which initially knows only the local clock.

    :param state: returns the latest applied state.
    """

    name = settings.node.name

    def here() -> int:
        own = state().members.get(name)
        return 0 if own is None else own.id

    return Clocks(
        name,
        own_ms,
        steady=steady_seconds,
        voters=lambda: {member.id for member in state().voters()},
        here=here,
        steps_aside=settings.consensus.engine != "etcd",  # etcd has no leadership transfer
    )


def clock_loop(
    name: str,
    clocks: Clocks,
    *,
    state: Callable[[], ClusterState],
    ask: Ask,
    membership: Membership,
    on_failure: Callable[[BaseException], None],
) -> ClockLoop:
    """Create the loop that updates `clocks` by polling the other members."""

    async def clock_of(member: MemberRecord) -> int:
        reply = await ask(member.name, HealthCheckRequest())
        assert isinstance(reply, HealthCheckReply)
        return reply.now_ms

    ports = ClockPorts(node=name, clocks=clocks, state=state, ask=clock_of, membership=membership)
    return ClockLoop(ports, on_failure=on_failure)
