"""Decides how much extra time a missing host gets to return before its VMs fail over. Pure.

All times count from the start of the node's *silence*: its last renewal, or the end of an outage of
the cluster. The leader and the estimates in the API use the same functions.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.ha import SHUTDOWN_LEASES, LeaseState
from blixard.model.replicated.ha import LeaseRecord, NoteOutageWait
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState


def is_after_outage(lease: LeaseRecord, watch: LeaseWatch) -> bool:
    """Return whether the node has not returned since an outage of the cluster."""
    return lease.outage is not UNSET or watch.is_missing_since_outage(lease.node)


def is_after_cold_start(lease: LeaseRecord, watch: LeaseWatch) -> bool:
    """Return whether the node has not returned since an outage in which the other hosts booted."""
    is_noted = lease.outage is not UNSET and not lease.outage.without_boot
    return is_noted or lease.node in watch.missing_since_cold_start


def extension_ms(lease: LeaseRecord) -> int:
    """Return how long the guests may run after an announced shutdown. Nothing may shorten this."""
    return SHUTDOWN_LEASES * lease.lease_ms if lease.state is LeaseState.SHUT_DOWN else 0


def grace_ms(lease: LeaseRecord, watch: LeaseWatch, timings: HaTimings) -> int:
    """Return the time before the leader begins to fence the node. Safety does not need it."""
    if lease.wait_ended:
        return 0
    after_cold_start = is_after_cold_start(lease, watch)
    if lease.state is LeaseState.SHUT_DOWN:
        limit_ms = timings.cold_start_wait_ms if after_cold_start else timings.shutdown_grace_ms
        return min(timings.shutdown_grace_ms, limit_ms)
    if after_cold_start:
        return timings.cold_start_grace_ms
    return timings.outage_grace_ms if is_after_outage(lease, watch) else 0


def data_loss_wait_ms(lease: LeaseRecord, watch: LeaseWatch, timings: HaTimings) -> int:
    """Return the time before a failover may lose data, even if the node is fenced earlier."""
    must_wait = is_after_cold_start(lease, watch) and not lease.wait_ended
    return timings.cold_start_wait_ms if must_wait else 0


def may_lose_data(vm: VmRecord, target: str) -> bool:
    """Return whether the VM's node may have writes that the target lacks.

    The replica's lag does not tell, because the guest can have run on after the last renewal.
    """
    replica = vm.standby_on(target)
    if vm.location.is_shared or replica is None:
        return False
    return not replica.at_rest or replica.at_rest != vm.rest


def plan_outage_notes(
    state: ClusterState, watch: LeaseWatch, timings: HaTimings
) -> list[NoteOutageWait]:
    """Return the commands that publish the leader's waits after an outage."""
    if watch.leader_since_ms is None:
        return []
    notes = []
    for node in sorted(state.armed_by_node):
        lease = state.leases[node]
        waited_ms = watch.silence_ms(node, lease.renewal)
        measurement = watch.now_ms - waited_ms
        without_boot = not is_after_cold_start(lease, watch) or UNSET
        noted = lease.outage
        is_noted = noted and (noted.measurement, noted.without_boot) == (measurement, without_boot)
        if waited_ms >= timings.new_leader_ms and is_after_outage(lease, watch) and not is_noted:
            notes.append(
                NoteOutageWait(
                    node=node,
                    renewal=lease.renewal,
                    waited_ms=waited_ms,
                    wait_ms=timings.cold_start_wait_ms,
                    measurement=measurement,
                    without_boot=without_boot,
                )
            )
    return notes
