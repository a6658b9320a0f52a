"""Tracks which of a node's VMs could fail over, so that the node arms no other VM. Pure.

An armed guest is frozen or killed when its node's lease ends. If the VM cannot start elsewhere,
that only turns a network fault or a crash of the daemon into an outage.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.scheduler.ha.coverage import host_loss_blocker, shut_down_nodes
from blixard.scheduler.ha.failover import assign
from blixard.scheduler.ha.timings import HaTimings
from blixard.state.cluster import ClusterState
from blixard.state.pools import ceph_clients

REARM_LEASES = 0.5
"""For how many lease durations a disarmed VM must have had a target before it is armed again."""
JOINT_SHUTDOWN_LEASES = 0.5
"""For how many lease durations VMs stay armed after another host has announced its shutdown.

This host may be about to shut down too. A VM that was disarmed just before would not fail over if
its host did not return.
"""
SECONDS_PER_VM = 0.05
"""The pause between two simulations for each further VM, which limits their processor time."""


class Prospects(Value, frozen=True):
    """The result of simulating the loss of this node's host.

    :param viable: the UUIDs of the VMs that may be armed.
    :param held_until: when each VM that has lost its target may be armed again, at the earliest.
    :param valid_until: when the next simulation is due.
    :param shut_down: the nodes whose shutdown does not postpone the next simulation (again).
    """

    viable: frozenset[str] = frozenset()
    held_until: dict[str, float] = {}
    valid_until: float = -math.inf
    shut_down: frozenset[str] = frozenset()


def assess(
    last: Prospects,
    state: ClusterState,
    node: str,
    *,
    now: float,
    now_ms: int,
    lease_seconds: float,
    needs_voters: bool,
) -> Prospects:
    """Return the current prospects. A VM is disarmed at once, and armed again only after a delay.

    :param now: the current time on a monotonic clock.
    :param now_ms: the node's wall clock.
    :param needs_voters: whether the log needs a majority of the voters. With etcd it does not.
    """
    if now < last.valid_until:
        return last
    shut_down = shut_down_nodes(state)
    if last.viable and shut_down - last.shut_down:
        valid_until = now + JOINT_SHUTDOWN_LEASES * lease_seconds
        return replace(last, valid_until=valid_until, shut_down=frozenset(state.leases))
    assignments = assign(
        state, node, failed_at_ms=now_ms, age_ms=state.age_ms, timings=HaTimings(), if_armed=True
    )
    is_blocked = bool(host_loss_blocker(state, node, needs_voters=needs_voters))
    viable, held_until = set(), {}
    for assignment in assignments:
        uuid = assignment.vm.uuid
        if is_blocked or not assignment.target:
            # An operator's switch cannot flap, and neither can the record of the Ceph clients, so
            # both take effect without a delay.
            may_flap = not state.ha_disarmed and ceph_clients.is_complete(state, assignment.vm)
            if (assignment.vm.is_armed or uuid in last.held_until) and may_flap:
                held_until[uuid] = now + REARM_LEASES * lease_seconds
        elif now < last.held_until.get(uuid, now):
            held_until[uuid] = last.held_until[uuid]
        else:
            viable.add(uuid)
    valid_until = now + SECONDS_PER_VM * (len(assignments) - 1)
    return Prospects(
        viable=frozenset(viable),
        held_until=held_until,
        valid_until=valid_until,
        shut_down=shut_down,
    )
