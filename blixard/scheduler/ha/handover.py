"""Decides when a VM that is down on a reachable node fails over, and where to. Pure.

The leader begins a *handover*, the VM's node ends the guest and confirms that, and the leader then
fails the VM over. A handover begins only while the VM has a target, because ending a guest that
cannot start elsewhere would only lose its memory.

A guest that has only lost its network gets the chance to migrate live before its handover. The
guests of an unstable host only migrate.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from blixard.model.ha import HaMode, LeaseState
from blixard.model.replicated.commands import BeginMigration, CancelOperation
from blixard.model.replicated.handover import BeginHandover, CancelHandover, HandoverRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler import faults
from blixard.scheduler.ha import lost_network, unstable_hosts
from blixard.scheduler.ha.brakes import cluster_brake, vm_brake
from blixard.scheduler.ha.failover import (
    Assignment,
    after_failover,
    choose_target,
    in_start_order,
)
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.cluster import ClusterState
from blixard.state.ha.leases import is_restarting
from blixard.state.liveness import unreachable_reason
from blixard.state.pools import power_fencing
from blixard.state.vm.handover import busy_reason

HandoverCommand = BeginHandover | CancelHandover | RecoverVm | BeginMigration | CancelOperation


class HandoverPlan(NamedTuple):
    """The commands that are due, and the input for the next call of `plan_handovers`.

    `ready_since_ms` says, by UUID, since when each VM has had both a fault and a target. For a
    lost network, a second key says since when that network has worked on another node. For a
    VM of an unstable host, a third key says when its migration was last planned.
    """

    commands: list[HandoverCommand]
    ready_since_ms: dict[str, int]


def handover_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM's node cannot be asked to end the guest now, or ''."""
    return _guard_blocker(state, vm.node) or busy_reason(state, vm)


def begin_command(state: ClusterState, vm: VmRecord, *, is_automatic: bool) -> BeginHandover:
    """Return the command that begins the handover of a VM with a fault."""
    return BeginHandover(
        uuid=vm.uuid,
        expect_revision=vm.revision,
        expect_since_ms=vm.since_ms,
        reason=_fault(state, vm),
        is_automatic=is_automatic,
        stopped_at_ms=faults.stopped_at_ms(vm),
    )


def assign_down_vm(
    state: ClusterState, vm: VmRecord, *, age_ms: int, timings: HaTimings
) -> Assignment:
    """Return the target of a highly available VM that has a fault or is being handed over."""
    handover = vm.current_handover
    reason = cluster_brake(state, LeaseWatch()) or _power_fencing_blocker(state, vm)
    has_lost_network = _has_only_lost_network(state, vm)
    if handover is None and has_lost_network and vm.moving:
        reason = reason or _guard_blocker(state, vm.node)  # The migration can be cancelled.
    elif handover is None:
        reason = reason or handover_blocker(state, vm) or _hung_pool_blocker(state, vm)
    # Trying the next node continues the same failover, and each node is tried only once.
    if handover is None and vm.current_attempt is None:
        reason = reason or vm_brake(vm, age_ms, timings)
    if reason:
        return Assignment(vm, reason=reason)
    stopped_at_ms = handover.stopped_at_ms if handover else faults.stopped_at_ms(vm)
    if not stopped_at_ms and (lease := state.leases.get(vm.node)):
        # The guest may write until it is ended. Allow for that time beforehand, so that the replica
        # does not turn out to be too old once the guest is gone.
        stopped_at_ms = lease.renewed_at_ms + (0 if handover else lease.lease_ms // 3)
    flapping = lost_network.flapping_nodes(state, vm) if has_lost_network else ()
    return choose_target(state, vm, stopped_at_ms, flapping)


def plan_handovers(
    state: ClusterState,
    ready_since_ms: Mapping[str, int],
    *,
    now_ms: int,
    age_ms: int,
    timings: HaTimings,
) -> HandoverPlan:
    """Return the next step of each handover. The leader may propose them concurrently.

    :param now_ms: the leader's monotonic clock.
    :param age_ms: the current time on the cluster's monotonic clock (`ClusterState.age_ms`).
    """
    plan = HandoverPlan([], {})
    for vm in _down_vms(state):
        assignment = assign_down_vm(state, vm, age_ms=age_ms, timings=timings)
        if (handover := vm.current_handover) is not None:
            is_overdue = age_ms - handover.age_ms >= timings.handover_timeout_ms
            if step := _next_step(state, assignment, handover, is_overdue=is_overdue):
                plan.commands.append(step)
        elif _has_only_lost_network(state, vm):
            _plan_departure(state, assignment, plan, ready_since_ms, now_ms=now_ms, timings=timings)
            # Only a handover takes capacity. A migration reserves its own when it begins.
            if not any(_is_handover_of(vm, command) for command in plan.commands[-1:]):
                continue
        elif assignment.target:
            since_ms = plan.ready_since_ms[vm.uuid] = ready_since_ms.get(vm.uuid, now_ms)
            wait_ms = timings.next_node_ms if vm.current_attempt else timings.fault_grace_ms
            if faults.network_fault(state, vm):  # One cable may carry the storage too.
                wait_ms = min(wait_ms, timings.network_deadline_ms)
            if now_ms - since_ms >= wait_ms and not is_restarting(state, assignment.target):
                plan.commands.append(begin_command(state, vm, is_automatic=True))
        state = after_failover(state, assignment)
    _plan_evacuations(state, plan, ready_since_ms, now_ms=now_ms, timings=timings)
    return plan


def _plan_evacuations(
    state: ClusterState,
    plan: HandoverPlan,
    ready_since_ms: Mapping[str, int],
    *,
    now_ms: int,
    timings: HaTimings,
) -> None:
    """Add one migration off an unstable host to `plan`, unless VMs that are down come first."""
    if cluster_brake(state, LeaseWatch()):
        return
    retry_ms = timings.evacuation_retry_ms
    for vm in unstable_hosts.leaving_vms(state):
        key = f"{vm.uuid} unstable"
        if (tried_ms := ready_since_ms.get(key)) is not None:
            plan.ready_since_ms[key] = tried_ms
        is_due = tried_ms is None or now_ms - tried_ms >= retry_ms
        if plan.commands or not is_due or lost_network.must_wait(state, vm, retry_ms):
            continue
        plan.ready_since_ms[key] = now_ms
        # What prevents a live migration may be temporary, so the first attempt restarts no guest.
        if step := unstable_hosts.plan_evacuation(state, vm, may_restart=tried_ms is not None):
            plan.commands.append(step)


def _has_only_lost_network(state: ClusterState, vm: VmRecord) -> bool:
    return bool(faults.network_fault(state, vm)) and not faults.vm_fault(state, vm)


def _is_handover_of(vm: VmRecord, command: HandoverCommand) -> bool:
    return isinstance(command, BeginHandover) and command.uuid == vm.uuid


def _plan_departure(
    state: ClusterState,
    assignment: Assignment,
    plan: HandoverPlan,
    ready_since_ms: Mapping[str, int],
    *,
    now_ms: int,
    timings: HaTimings,
) -> None:
    """Add the next step for a guest that has lost its network to `plan`."""
    vm = assignment.vm
    if cluster_brake(state, LeaseWatch()) or not lost_network.connected_nodes(state, vm):
        return

    def waited_ms(key: str) -> int:
        plan.ready_since_ms[key] = ready_since_ms.get(key, now_ms)
        return now_ms - plan.ready_since_ms[key]

    is_overdue = waited_ms(f"{vm.uuid} network") >= timings.network_grace_ms
    # A migration can briefly take the failover's target away, which must not restart the wait.
    is_timed = bool(assignment.target) or vm.uuid in ready_since_ms
    step: HandoverCommand | None = None
    if is_timed and waited_ms(vm.uuid) >= timings.network_deadline_ms and assignment.target:
        step = lost_network.plan_cancellation(state, vm)
        step = step if vm.moving else begin_command(state, vm, is_automatic=True)
    # One migration per plan, so that the next one sees the capacity that this one has reserved.
    elif not any(isinstance(command, BeginMigration) for command in plan.commands):
        step = lost_network.plan_live_migration(
            state, vm, is_overdue=is_overdue, retry_ms=timings.network_grace_ms
        )
    if step is not None:
        plan.commands.append(step)


def _fault(state: ClusterState, vm: VmRecord) -> str:
    return faults.vm_fault(state, vm) or faults.network_fault(state, vm)


def _down_vms(state: ClusterState) -> list[VmRecord]:
    """Return the VMs in the order in which they get capacity: those already being ended first."""
    suspects = {
        node
        for node, health in state.health.items()
        if not health.can_start_vms or health.disk_errors or health.lost_uplinks
    }
    for pool in state.pools.values():
        suspects.update(node for node, report in pool.reports.items() if report.problem)
    vms = (
        vm
        for vm in state.vms.values()
        if vm.handover or vm.failover_attempt or vm.node in suspects
        if vm.current_handover or (vm.spec.ha is HaMode.RESTART and _fault(state, vm))
    )
    return sorted(in_start_order(state, vms), key=lambda vm: vm.current_handover is None)


def _next_step(
    state: ClusterState, assignment: Assignment, handover: HandoverRecord, *, is_overdue: bool
) -> CancelHandover | RecoverVm | None:
    vm = assignment.vm
    cancel = CancelHandover(uuid=vm.uuid, id=handover.id)
    if not handover.is_automatic:
        # The operator's request performs the failover, unless that request was interrupted.
        return cancel if is_overdue else None
    if vm.deleting or vm.spec.ha is not HaMode.RESTART or not assignment.target:
        return cancel
    if handover.is_fenced and is_restarting(state, assignment.target):
        return None
    if handover.is_fenced:
        return RecoverVm(uuid=vm.uuid, expect_revision=vm.revision, node=assignment.target)
    is_pointless = _guard_blocker(state, vm.node) or not _fault(state, vm)
    return cancel if is_overdue and is_pointless else None


def _guard_blocker(state: ClusterState, node: str) -> str:
    lease = state.leases.get(node)
    if lease is None or not lease.guard or lease.state is not LeaseState.ACTIVE:
        return f"node {node} has no active guard that could end the guest"
    return unreachable_reason(state, node)


def _power_fencing_blocker(state: ClusterState, vm: VmRecord) -> str:
    """A hung libvirtd can launch the guest after its handover, and no lock would then stop it."""
    pool = power_fencing.pool_of(state, vm)
    return pool and f"only a power-off of host {vm.node} fences a guest on pool {pool}"


def _hung_pool_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Leave a guest alone if it could not exit. It then continues when the pool responds again."""
    if faults.is_guest_off(vm) or not faults.has_hung_pool(state, vm):
        return ""
    reason = f"only a reset of host {vm.node} can end a guest on a hung pool"
    if not (vm.location.is_shared and vm.is_armed):
        return reason
    return (
        "" if faults.is_reset_harmless(state, vm.node) else f"{reason}, and other guests run there"
    )
