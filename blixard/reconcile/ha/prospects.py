"""Tracks which of a node's VMs could fail over, so that the node arms no other VM. Pure.

An armed guest is frozen or killed when its node's lease ends. If the VM cannot start elsewhere,
that only turns a network fault or a crash of the daemon into an outage.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.scheduler.ha.brakes import joint_loss_end_ms
from blixard.scheduler.ha.coverage import host_loss_blocker, shut_down_nodes
from blixard.scheduler.ha.forecast import Period, forecast_host, period_of
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import arming_blocker
from blixard.state.pools import ceph_clients

REARM_LEASES = 0.5
"""For how many lease durations a disarmed VM must have had a target before it is armed again."""
JOINT_SHUTDOWN_LEASES = 0.5
"""For how many lease durations VMs stay armed after another host has announced its shutdown.

This host may be about to shut down too. A VM that was disarmed just before would not fail over if
its host did not return.
"""


class Prospects(Value, frozen=True):
    """The result of simulating the loss of this node's host.

    :param viable: the UUIDs of the VMs that may be armed.
    :param held_until: when each VM that has lost its target may be armed again. The time is
        infinite while the VM has no target.
    :param postponed_until: until when armed VMs need no target, after another host's shutdown.
    :param shut_down: the nodes whose shutdown does not postpone the disarming (again).
    :param valid_until: when the next of these delays ends.
    """

    viable: frozenset[str] = frozenset()
    held_until: dict[str, float] = {}
    postponed_until: float = -math.inf
    shut_down: frozenset[str] = frozenset()
    valid_until: float = -math.inf
    period: Period = Period()

    def apply_at(self, now: float, now_ms: int, age_ms: int) -> bool:
        """Return whether the time that has passed leaves the result as it is."""
        return now < self.valid_until and self.period.includes(now_ms, age_ms)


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
    assignments = forecast_host(state, node, now_ms, if_armed=True)
    vms = [assignment.vm for assignment in assignments]
    eligible = {vm.uuid for vm in vms if not arming_blocker(state, vm, now_ms)}
    period, shut_down = period_of(vms, now_ms, state.age_ms), shut_down_nodes(state)
    period = period._replace(end_age_ms=min(period.end_age_ms, joint_loss_end_ms(state)))
    if last.viable and shut_down - last.shut_down:
        postponed_until = now + JOINT_SHUTDOWN_LEASES * lease_seconds
        last = replace(last, postponed_until=postponed_until, shut_down=frozenset(state.leases))
    if now < last.postponed_until:
        kept = last.viable & eligible & {vm.uuid for vm in vms if vm.is_armed}
        return replace(last, viable=kept, valid_until=last.postponed_until, period=period)
    is_blocked = bool(host_loss_blocker(state, node, needs_voters=needs_voters))
    viable, held_until = set(), {}
    for assignment in assignments:
        uuid = assignment.vm.uuid
        if is_blocked or not assignment.target:
            # An operator's switch cannot flap, and neither can the record of the Ceph clients, so
            # both take effect without a delay.
            may_flap = not state.ha_disarmed and ceph_clients.is_complete(state, assignment.vm)
            if (assignment.vm.is_armed or uuid in last.held_until) and may_flap:
                held_until[uuid] = math.inf
        elif now < last.held_until.get(uuid, now):
            held_until[uuid] = min(last.held_until[uuid], now + REARM_LEASES * lease_seconds)
        elif uuid in eligible:
            viable.add(uuid)
    return Prospects(
        viable=frozenset(viable),
        held_until=held_until,
        shut_down=shut_down,
        valid_until=min(held_until.values(), default=math.inf),
        period=period,
    )
