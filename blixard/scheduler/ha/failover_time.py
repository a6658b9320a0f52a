"""Estimates the time from the failure of a VM's host until the guest starts elsewhere. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.sizes import format_bytes
from blixard.scheduler.ha import grace
from blixard.scheduler.ha.expiry import fencing_wait_ms
from blixard.scheduler.ha.timings import timings_for_lease
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState
from blixard.state.nodes.log_disks import slowest_needed_voter
from blixard.state.pools import power_fencing
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.fencing import mount_of
from blixard.state.pools.locks import describe_lock_expiry, lock_expiry_seconds, shared_pools_of

START_SECONDS = 2
"""The time to promote a small replica, define the domain and start QEMU."""
BLOCKLIST_SECONDS = 3
"""The time to add the old guest's Ceph clients to the blocklist, and to break their locks."""
POWER_OFF_SECONDS = 15
"""The time for a BMC to cut the power, and to report that the host is off."""
FLUSHES_PER_FAILOVER = 6
"""The flushes of a failover: three commits in a row, each behind a flush in progress."""
READ_BYTES_PER_SECOND = 200 << 20
"""The assumed rate at which a node verifies or copies a replica."""
CHECKED_BYTES_PER_SECOND = 200 << 30
"""The assumed amount of data whose qcow2 tables a node checks in a second."""


class FailoverTime(NamedTuple):
    """An estimate. `delay_reason` says what delays the start after the fencing, or is ''."""

    seconds: int = 0
    delay_reason: str = ""


def expected_failover_time(state: ClusterState, vm: VmRecord, target: str) -> FailoverTime:
    """Estimate an automatic failover to `target`, without the waits of the start order.

    The estimate assumes that the node's lease runs out, because a BMC may be unreachable too.
    After an outage of the cluster, the time counts from the return of the quorum.
    """
    if not target or vm.node not in state.leases:
        return FailoverTime()
    estimate = _time_with_fast_log(state, vm, target)
    if (slow := slowest_needed_voter(state, [vm.node])) is None:
        return estimate
    reason = f"without node {vm.node}, {slow.describe()}"
    if slow.is_critical:
        reason += ", so the guests of other hosts can be fenced too"
    return FailoverTime(
        estimate.seconds + FLUSHES_PER_FAILOVER * slow.flush_ms // 1000,
        "; ".join(filter(None, (estimate.delay_reason, reason))),
    )


def _time_with_fast_log(state: ClusterState, vm: VmRecord, target: str) -> FailoverTime:
    seconds = max(_waits_ms(state, vm, target)) // 1000 + START_SECONDS
    if blocklisted_disks(state, vm):
        seconds += BLOCKLIST_SECONDS
    if vm.location.is_shared:
        return max([FailoverTime(seconds), *_lock_waits(state, vm)])
    if (replica := vm.standby_on(target)) is None:
        return FailoverTime(seconds)
    seconds += replica.size_bytes // CHECKED_BYTES_PER_SECOND
    reason = replica.full_read_reason or ""
    read_seconds = replica.size_bytes // READ_BYTES_PER_SECOND
    if not reason or not read_seconds:
        return FailoverTime(seconds)
    delay = f"node {target} reads {format_bytes(replica.size_bytes)} first, because {reason}"
    return FailoverTime(seconds + read_seconds, delay)


def remaining_wait_seconds(state: ClusterState, vm: VmRecord, target: str, now_ms: int) -> int:
    """Estimate the time that is left until the VM of a missing host fails over to `target`."""
    lease = state.leases[vm.node]
    fencing_ms, data_loss_ms = _waits_ms(state, vm, target)
    is_fenced = lease.has_expired and not awaits_bmc(state, vm)
    wait_ms = data_loss_ms if is_fenced else max(fencing_ms, data_loss_ms)
    since_ms = lease.outage.since_ms if lease.outage else lease.renewed_at_ms
    return max(wait_ms - max(now_ms - since_ms, 0), 0) // 1000


def awaits_bmc(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM of a failed host cannot fail over without an answer of the BMC."""
    lease = state.leases[vm.node]
    has_no_timeout = not (lease.fences_itself or lease.has_expired)
    return has_no_timeout or power_fencing.awaits_power_off(state, vm)


def _waits_ms(state: ClusterState, vm: VmRecord, target: str) -> tuple[int, int]:
    """Return the time until the guest is fenced, and the time for which its data is awaited."""
    lease, watch = state.leases[vm.node], LeaseWatch()
    timings = timings_for_lease(
        lease.lease_ms, cold_start_wait_ms=lease.outage.wait_ms if lease.outage else 0
    )
    grace_ms = max(grace.grace_ms(lease, watch, timings), grace.extension_ms(lease))
    power_off_ms = POWER_OFF_SECONDS * 1000 if awaits_bmc(state, vm) else 0
    return (
        grace_ms + fencing_wait_ms(lease, timings) + power_off_ms,
        grace.data_loss_wait_ms(lease, watch, timings) if grace.may_lose_data(vm, target) else 0,
    )


def _lock_waits(state: ClusterState, vm: VmRecord) -> Iterator[FailoverTime]:
    """Yield the earliest start that each pool allows. Locks and the lease run out concurrently."""
    for pool in shared_pools_of(state, vm):
        if seconds := lock_expiry_seconds(mount := mount_of(pool, vm.node)):
            yield FailoverTime(seconds + START_SECONDS, describe_lock_expiry(mount))
