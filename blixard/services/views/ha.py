"""Builds the API views of high availability."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Generic, TypeVar

from blixard.model.ha import HaMode, HaState, HostLoss, LeaseState, NodeHa, VmHa
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.durations import roughly
from blixard.model.vm import VmState
from blixard.scheduler import faults
from blixard.scheduler.ha.brakes import cluster_brake
from blixard.scheduler.ha.coverage import host_loss_blocker, keeps_quorum
from blixard.scheduler.ha.failover import Assignment
from blixard.scheduler.ha.failover_time import expected_failover_time, remaining_wait_seconds
from blixard.scheduler.ha.forecast import TIMINGS, forecast_host, forecast_vm
from blixard.scheduler.ha.handover import assign_down_vm
from blixard.scheduler.ha.remedies import fault_remedy
from blixard.scheduler.ha.start_delays import StartDelay, start_delays
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity, Effect
from blixard.state.cluster import ClusterState
from blixard.state.ha import requirements
from blixard.state.ha.leases import armed_vms
from blixard.state.ha.waits import is_awaited
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.links import renews_through_peer
from blixard.state.placement.cordons import is_on
from blixard.state.scope import ScopedState
from blixard.state.vm import crashes, detached_volumes

T = TypeVar("T")

_LEAVES = "The VM migrates live, or else fails over"


def cluster_blocker(state: ClusterState) -> str:
    """Return why no VM in the cluster can fail over automatically now, or ''."""
    return cluster_brake(state, LeaseWatch()) or requirements.quorum_blocker(state)


def vm_ha(vm: VmRecord, state: ClusterState, now_ms: int) -> VmHa | None:
    """Return a VM's high availability status, or None if high availability is off for the VM.

    The failover target is chosen as if only this VM failed over. In contrast, `host_loss` considers
    all VMs of the host, which compete for capacity on the other nodes.
    """
    if vm.spec.ha is not HaMode.RESTART or vm.deleting:
        return None
    assignment = forecast_vm(state, vm, _failure_time_ms(state, vm.node, now_ms))
    return _vm_view(state, assignment, _node_blockers(state, vm.node), now_ms)


def host_loss(
    state: ClusterState, node: str, now_ms: int, complete: ClusterState | None = None
) -> HostLoss:
    """Return what would happen to the node's VMs if the node's host failed now.

    :param complete: the state of all tenants, whose hidden VMs compete for capacity too.
    """
    failed_at_ms = _failure_time_ms(state, node, now_ms)
    assignments = forecast_host(complete or state, node, failed_at_ms)
    if complete is not None and isinstance(state, ScopedState):
        visible = (found for found in assignments if state.vm(found.vm.name))
        assignments = [_for_tenant(state, found, failed_at_ms) for found in visible]
    blocker = _node_blocker(state, node)
    vms = tuple(_vm_view(state, assignment, blocker, now_ms) for assignment in assignments)
    has_quorum = keeps_quorum(state, node)
    without_ha = (
        vm.name
        for vm in state.vms_on(node)
        if vm.spec.ha is not HaMode.RESTART and is_on(vm)
        if not vm_activities.has_effect(vm, Effect.REMOVES_VM)
    )
    return HostLoss(
        node=node,
        survives=has_quorum and all(vm.target for vm in vms),
        keeps_quorum=has_quorum,
        vms=vms,
        vms_without_ha=tuple(sorted(without_ha)),
    )


def _for_tenant(view: ClusterState, assignment: Assignment, failed_at_ms: int) -> Assignment:
    """Replace a reason from the complete state, because it could name another tenant's VM."""
    if not assignment.reason:
        return assignment
    reason = forecast_vm(view, assignment.vm, failed_at_ms).reason
    return assignment._replace(reason=reason or "the VMs that fail over earlier leave no room")


def host_losses(
    state: ClusterState, now_ms: int, complete: ClusterState | None = None
) -> tuple[HostLoss, ...]:
    """Return `host_loss` for each node and witness, sorted by name."""
    return tuple(
        host_loss(state, node, now_ms, complete) for node in sorted({*state.nodes, *state.members})
    )


def node_ha(state: ClusterState, node: str) -> NodeHa:
    """Return a node's lease status, and how the node can be fenced."""
    message = requirements.fencing_blocker(state, node)
    if (lease := state.leases.get(node)) is None:
        return NodeHa(name=node, message=message)
    return NodeHa(
        name=node,
        lease=lease.state,
        renewed_at_ms=lease.renewed_at_ms,
        lease_seconds=lease.lease_ms // 1000,
        watchdog_seconds=lease.watchdog_ms // 1000,
        armed_vms=len(armed_vms(state, node)),
        message=message,
        is_awaited=is_awaited(state, lease),
    )


def _has_failed(state: ClusterState, node: str) -> bool:
    lease = state.leases.get(node)
    if lease is not None and lease.state is not LeaseState.ACTIVE:
        return lease.state is not LeaseState.RELEASED
    is_silent = unreachable_since(state, node) and not renews_through_peer(state, node)
    return bool(is_silent or (lease and lease.outage))


def _failure_time_ms(state: ClusterState, node: str, now_ms: int) -> int:
    lease = state.leases.get(node)
    if not _has_failed(state, node):
        return now_ms
    # A node keeps renewing its lease only while it has VMs that may fail over automatically
    # (`armed_by_node`). For such a node, the last renewal marks the time of the failure. For any
    # other node, the last renewal may be much older than the failure.
    return (
        lease.renewed_at_ms
        if lease and node in state.armed_by_node
        else (unreachable_since(state, node) or now_ms)
    )


def _node_blocker(state: ClusterState, node: str) -> str:
    """Return why none of the node's VMs can fail over, or ''."""
    lease = state.leases.get(node)
    if blocker := cluster_blocker(state):
        return blocker
    if lease is not None and lease.state is LeaseState.EXPIRED:
        return ""
    if lease is not None and lease.state is LeaseState.RELEASED:
        return f"blixardd was stopped on node {node}, which disarms the node's VMs"
    return requirements.fencing_blocker(state, node) or host_loss_blocker(state, node)


class _NodeCache(threading.local, Generic[T]):
    """Caches a node's result for the latest state, because listing VMs repeats it for each VM.

    Each thread has its own cache, because concurrent lists and watches use different states.
    """

    def __init__(self, compute: Callable[[ClusterState, str], T]) -> None:
        self._compute = compute
        self._cached: tuple[object, dict[str, T]] = (None, {})

    def __call__(self, state: ClusterState, node: str) -> T:
        known, by_node = self._cached
        if known is not state:
            by_node = {}
            self._cached = state, by_node
        if node not in by_node:
            by_node[node] = self._compute(state, node)
        return by_node[node]


_node_blockers = _NodeCache(_node_blocker)
_start_delays = _NodeCache(start_delays)


def _vm_view(state: ClusterState, assignment: Assignment, node_blocker: str, now_ms: int) -> VmHa:
    vm = assignment.vm
    problem = (
        vm_activities.wait_reason(state, vm, Action.REPLICATE, only=[Activity.LIVE_COPY])
        or node_blocker
        or assignment.reason
    )
    has_failed = _has_failed(state, vm.node)
    delay = StartDelay()
    if vm.spec.autostart_order and assignment.starts and not problem:
        delay = _start_delays(state, vm.node).get(vm.uuid, delay)
    handover, wait_seconds = vm.current_handover, 0
    if not has_failed and (fault := handover.reason if handover else faults.vm_fault(state, vm)):
        delay = StartDelay()  # A handover ignores the start order.
        assignment = assign_down_vm(state, vm, age_ms=state.age_ms, timings=TIMINGS)
        ha_state, message, problem = HaState.FAILING_OVER, fault, assignment.reason
        if problem and handover is None:
            ha_state = HaState.WAITING
            remedy = fault_remedy(state, vm)
            message = f"{fault}: {remedy}. No automatic failover starts: {problem}"
    elif not has_failed and (fault := faults.network_fault(state, vm)):
        delay = StartDelay()
        assignment = assign_down_vm(state, vm, age_ms=state.age_ms, timings=TIMINGS)
        problem = assignment.reason
        ha_state = HaState.WAITING if problem else HaState.FAILING_OVER
        outlook = f"No automatic failover starts: {problem}" if problem else _LEAVES
        message = f"{fault}. {outlook}"
    elif (vm.recovering or vm.current_attempt) and not has_failed:
        is_stuck = vm.report.state is VmState.FAILED
        ha_state, message = HaState.WAITING if is_stuck else HaState.FAILING_OVER, vm.report.message
    elif not has_failed:
        ha_state, message = _state_on_working_host(state, vm, problem)
    elif problem:
        ha_state = HaState.WAITING
        message = (
            f"{problem}. The VM waits for node {vm.node}. If that host is off, 'blixard vm recover "
            f"{vm.name} --dry-run' shows what a manual failover would lose"
        )
    else:
        wait_seconds = remaining_wait_seconds(state, vm, assignment.target, now_ms)
        ha_state = HaState.FAILING_OVER
        message = _progress_message(state, vm.node, wait_seconds, delay)
    expected = expected_failover_time(state, vm, "" if problem else assignment.target)
    delay_reasons = (expected.delay_reason, _order_message(delay) if delay.seconds else "")
    return VmHa(
        name=vm.name,
        node=vm.node,
        state=ha_state,
        armed=vm.is_armed,
        target="" if problem else assignment.target,
        starts=assignment.starts and not problem,
        loss_seconds=0 if problem else assignment.loss_ms // 1000,
        max_loss_seconds=vm.spec.allowed_loss_seconds,
        message="; ".join(filter(None, (message, detached_volumes.describe(state, vm)))),
        failover_seconds=expected.seconds + delay.seconds,
        delay_reason="; ".join(filter(None, delay_reasons)),
        wait_seconds=wait_seconds,
    )


def _state_on_working_host(state: ClusterState, vm: VmRecord, problem: str) -> tuple[HaState, str]:
    """Return the state and its message. A VM that should run but does not is never protected."""
    if faults.should_run(state, vm) and not vm.moving:
        if vm.state is VmState.FAILED or faults.has_disk_error(state, vm):
            remedy = crashes.describe(state, vm) or fault_remedy(state, vm)
            return HaState.WAITING, f"the guest is down ({vm.report.message}): {remedy}"
        if vm.report.state is not VmState.RUNNING:
            problem = problem or f"the guest is not running: the VM is {vm.state}"
    return HaState.UNPROTECTED if problem else HaState.PROTECTED, problem


def _order_message(delay: StartDelay) -> str:
    duration = f" {roughly(delay.seconds)}" if delay.seconds else ""
    return f"the VM waits{duration} for {delay.cause or 'its turn'} in the start order"


def _progress_message(state: ClusterState, node: str, wait_seconds: int, delay: StartDelay) -> str:
    lease = state.leases[node]
    if lease.state is LeaseState.EXPIRED and not wait_seconds:
        return _order_message(delay)
    if not is_awaited(state, lease):
        cause = f"node {node} is not fenced yet"
    elif lease.outage:
        cause = f"node {node} is missing since an outage of the cluster, and gets time to return"
    else:
        cause = f"the host of node {node} has shut down, and gets time to return"
    return f"{cause}: the failover begins in {roughly(wait_seconds)}" if wait_seconds else cause
