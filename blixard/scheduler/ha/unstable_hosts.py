"""Decides when a host has failed, when it is trusted again, and how its VMs leave. Pure.

`blixard.state.ha.host_failures` keeps the records, and says which hosts are *unstable*.
"""

from __future__ import annotations

from contextlib import suppress

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, LeaseState
from blixard.model.operation import MigrationWay, OperationState
from blixard.model.replicated.commands import BeginMigration
from blixard.model.replicated.ha import ForgetHostFailures, LeaseRecord, NoteHostFailure
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.scheduler.faults import should_run
from blixard.scheduler.ha.failover import in_start_order
from blixard.scheduler.ha.lost_network import plan_automatic_migration
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.scheduler.migration.plan import MigrationRequest
from blixard.state.activities.kinds import Effect
from blixard.state.activities.vm_activities import has_effect
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.ha import host_failures
from blixard.state.liveness import unreachable_since

LIVE_ATTEMPTS_MAX = 2
"""After this many failed live migrations, the host probably never works for long enough."""


def plan_failure_records(
    state: ClusterState, watch: LeaseWatch, *, age_ms: int, timings: HaTimings
) -> list[NoteHostFailure | ForgetHostFailures]:
    """Return the commands that record new failures, and forget those before a quiet period.

    :param age_ms: the current time on the cluster's monotonic clock (`ClusterState.age_ms`).
    """
    since_ms = watch.leader_since_ms
    is_new_leader = since_ms is None or watch.now_ms - since_ms < timings.new_leader_ms
    if is_new_leader or not upgrade_is_finished(state):
        return []
    commands: list[NoteHostFailure | ForgetHostFailures] = []
    quiet = []
    for node, lease in state.leases.items():
        last = lease.failures[-1] if lease.failures and not lease.has_open_failure else None
        if _has_new_failure(state, lease, watch):
            commands.append(NoteHostFailure(node=node, renewal=lease.renewal))
        elif last and age_ms - last.age_ms >= timings.trust_after_ms:
            quiet.append(node)
    # The records of a failure of all hosts are minutes apart. Forgetting some of them earlier would
    # make the other hosts look unstable.
    if quiet and host_failures.unstable_nodes(
        host_failures.without_failures(state, quiet)
    ) <= host_failures.unstable_nodes(state):
        commands.append(ForgetHostFailures(nodes=tuple(sorted(quiet))))
    return commands


def _has_new_failure(state: ClusterState, lease: LeaseRecord, watch: LeaseWatch) -> bool:
    # A disarmed cluster is under maintenance.
    if lease.has_open_failure or state.ha_disarmed:
        return False
    # Only a node with armed VMs renews its lease regularly.
    is_missed = lease.node in state.armed_by_node or unreachable_since(state, lease.node)
    has_lapsed = is_missed and watch.silence_ms(lease.node, lease.renewal) >= lease.lease_ms
    has_failed = has_lapsed or lease.state is LeaseState.EXPIRED
    return has_failed and not host_failures.is_planned_absence(state, lease)


def leaving_vms(state: ClusterState) -> list[VmRecord]:
    """Return the running, highly available VMs of unstable hosts, in their start order.

    A cordoned node is left to its drain.
    """
    vms = (
        vm
        for node in host_failures.unstable_nodes(state)
        if not (node in state.cordons or state.leases[node].has_open_failure)
        for vm in state.vms_on(node)
        if vm.spec.ha is HaMode.RESTART and vm.state is VmState.RUNNING
        if should_run(state, vm) and not has_effect(vm, Effect.RELOCATES, Effect.FAILS_OVER)
    )
    return in_start_order(state, vms)


def plan_evacuation(
    state: ClusterState, vm: VmRecord, *, may_restart: bool
) -> BeginMigration | None:
    """Return the VM's migration off an unstable host, or None if no node can take it.

    :param may_restart: whether the guest may be shut down if it cannot migrate live. Unlike a
        failover, that loses no write. A failed attempt reboots the guest for nothing, so the next
        one waits until the host has failed again.
    """
    failures, requests = state.leases[vm.node].failures or (), []
    if _failed_migrations(state, vm, MigrationWay.LIVE, failures[0].at_ms) < LIVE_ATTEMPTS_MAX:
        requests.append(MigrationRequest(vm=vm.name, live=True))
    if may_restart and not _failed_migrations(state, vm, MigrationWay.RESTART, failures[-1].at_ms):
        requests.append(MigrationRequest(vm=vm.name, offline=True))
    cause = host_failures.unstable_reason(state, vm.node)
    for request in requests:
        with suppress(BlixardError):
            return plan_automatic_migration(state, vm, request, cause)
    return None


def _failed_migrations(state: ClusterState, vm: VmRecord, way: MigrationWay, since_ms: int) -> int:
    return sum(
        (op.vm, op.source, op.way) == (vm.uuid, vm.node, way)
        and op.state is OperationState.FAILED
        and op.created_at_ms >= since_ms
        for op in state.operations.values()
    )
