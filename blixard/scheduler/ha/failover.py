"""Decides where and when the armed VMs of a failed node start. Pure.

The leader, a node that arms its VMs, a VM's status and ``blixard cluster ha plan`` all use
`assign_vm`, so their results agree.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.ha import HaMode, LeaseState
from blixard.model.replicated.commands import ResolveOperation
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.start_order import has_turn, lowest_orders
from blixard.model.vm import Power, VmState
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler.ha.brakes import cluster_brake, vm_brake
from blixard.scheduler.ha.grace import data_loss_wait_ms, may_lose_data
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.scheduler.replication.failover import failover_objections
from blixard.state import failover
from blixard.state.cluster import ClusterState
from blixard.state.cpus import assignments as cpu_assignments
from blixard.state.devices import assignments as device_assignments
from blixard.state.ha import pool_reservation, requirements
from blixard.state.ha.host_failures import unstable_nodes
from blixard.state.ha.leases import is_restarting
from blixard.state.placement.capacity import free_capacity
from blixard.state.pools import ceph_clients, power_fencing
from blixard.state.pools.failover import fencing_blocker

NOT_ARMED = "the VM's node has not armed the VM"


class Assignment(NamedTuple):
    """A VM's failover `target` if its node fails, or the `reason` why there is no target.

    `finishes_migration` means that the VM was migrating, and that the migration's target has
    already received the complete guest. The failover then finishes that migration.
    """

    vm: VmRecord
    target: str = ""
    loss_ms: int = 0
    starts: bool = False
    finishes_migration: bool = False
    reason: str = ""

    @property
    def may_lose_data(self) -> bool:
        """Whether the VM's node may have writes that the target lacks."""
        return not self.finishes_migration and may_lose_data(self.vm, self.target)


def ha_vms_on(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the VMs that should fail over if the node fails."""
    return [vm for vm in state.vms_on(node) if vm.spec.ha is HaMode.RESTART and not vm.deleting]


def in_start_order(state: ClusterState, vms: Iterable[VmRecord]) -> list[VmRecord]:
    """Return the VMs in the order in which they fail over. VMs that stay off come last."""
    return sorted(vms, key=lambda vm: (not starts(state, vm), vm.spec.autostart_order, vm.name))


def starts(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the guest is started after a failover."""
    return vm.power is not Power.STOPPED and not failover.has_shut_itself_down(state, vm)


def assign(
    state: ClusterState,
    node: str,
    *,
    failed_at_ms: int,
    age_ms: int,
    timings: HaTimings,
    if_armed: bool = False,
) -> list[Assignment]:
    """Return an `Assignment` for each highly available VM on a failed node, in start order.

    Each VM can use only the capacity that remains after the earlier VMs have been assigned.

    :param failed_at_ms: the time of the failure, on the clock of `node`.
    :param age_ms: the current time on the cluster's monotonic clock (`ClusterState.age_ms`).
    :param if_armed: whether to assume that the node has armed every VM that meets the requirements.
    """
    assignments = []
    for vm in in_start_order(state, ha_vms_on(state, node)):
        assignment = assign_vm(
            state, vm, failed_at_ms=failed_at_ms, age_ms=age_ms, timings=timings, if_armed=if_armed
        )
        assignments.append(assignment)
        state = after_failover(state, assignment)
    return assignments


def after_failover(state: ClusterState, assignment: Assignment) -> ClusterState:
    """Return the state in which the VM uses the capacity of its target, if it has a target."""
    vm = assignment.vm
    if not assignment.finishes_migration and (
        replica := assignment.target and failover.replica_on(state, vm, assignment.target)
    ):
        state = failover.transfer_to_replica(state, vm, replica, _power(state, vm))
        state = cpu_assignments.assign(state, vm.uuid, vm)
        return device_assignments.assign(state, vm.uuid, vm)
    return state


def assign_vm(
    state: ClusterState,
    vm: VmRecord,
    *,
    failed_at_ms: int,
    age_ms: int,
    timings: HaTimings,
    if_armed: bool = False,
) -> Assignment:
    """Return the `Assignment` of one VM. `assign` describes the parameters."""
    reason = "" if vm.is_armed else requirements.arming_blocker(state, vm, failed_at_ms)
    if (
        reason := reason
        or ceph_clients.failover_blocker(state, vm)
        or vm_brake(vm, age_ms, timings)
    ):
        return Assignment(vm, reason=reason)
    if vm.moving is not UNSET and failover.resolve_advice(state, vm):
        target = state.operations[vm.moving].target
        assignment = Assignment(vm, target, starts=starts(state, vm), finishes_migration=True)
    else:
        assignment = choose_target(state, vm, failed_at_ms)
    if vm.is_armed or if_armed:
        return assignment
    return Assignment(vm, reason=assignment.reason or NOT_ARMED)


def choose_target(
    state: ClusterState, vm: VmRecord, failed_at_ms: int, flapping: Collection[str] = ()
) -> Assignment:
    """Choose the best node that can run a fenced VM and loses at most the VM's `max_loss`.

    :param flapping: the nodes to leave out, because a network of the VM is unstable there.
    """
    reasons, is_shared = [], vm.location.is_shared
    if is_shared and (reason := requirements.disks_blocker(state, vm, failed_at_ms)):
        return Assignment(vm, reason=reason)
    for replica in _pool_targets(state, vm) if is_shared else failover.newest_replicas(state, vm):
        if not (is_shared or requirements.is_within_max_loss(vm, replica, failed_at_ms)):
            continue
        reason = _target_blocker(state, vm, replica)
        if not reason and replica.node in flapping:
            reason = f"the uplink of node {replica.node} is flapping"
        if not reason:
            loss_ms = 0 if is_shared else requirements.loss_ms(vm, replica, failed_at_ms)
            return Assignment(vm, replica.node, loss_ms, starts=starts(state, vm))
        reasons.append(reason)
    return Assignment(
        vm, reason="; ".join(reasons) or requirements.replica_blocker(vm, failed_at_ms)
    )


def _pool_targets(state: ClusterState, vm: VmRecord) -> Iterator[StandbyRecord]:
    """Yield the shared disks as a replica on each node, best first. The first usually suffices."""
    left = pool_reservation.left_by_replicas(state, vm.node, free_capacity(state))
    unstable = unstable_nodes(state)
    for node in sorted(
        left, key=lambda node: (node in unstable, pool_reservation.preference(left, node))
    ):
        if replica := failover.replica_on(state, vm, node):
            yield replica


def _power(state: ClusterState, vm: VmRecord) -> Power:
    return Power.RUNNING if starts(state, vm) else Power.STOPPED


def _target_blocker(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> str:
    lease = state.leases.get(replica.node)
    if lease and lease.state is not LeaseState.ACTIVE and not is_restarting(state, replica.node):
        role = "node" if vm.location.is_shared else "replica node"
        return f"the lease of {role} {replica.node} is {lease.state.replace('_', ' ')}"
    if (attempt := vm.current_attempt) is not None and replica.node in attempt.failed_nodes:
        return f"node {replica.node} has already failed to start the guest"
    if reason := fencing_blocker(state, vm, replica.node):
        return reason
    new = failover.record_after_failover(state, vm, replica, _power(state, vm))
    objections = failover_objections(state, vm, new, failover.vms_left_on(state, vm.node))
    return next((objection.reason for objection in objections), "")


def leases_awaiting_failover(state: ClusterState) -> list[LeaseRecord]:
    """Return the expired leases of the nodes that still have armed VMs."""
    return [
        lease
        for lease in state.leases.values()
        if lease.has_expired and lease.node in state.armed_by_node
    ]


def plan_failovers(
    state: ClusterState, watch: LeaseWatch, *, age_ms: int, timings: HaTimings
) -> list[RecoverVm | ResolveOperation]:
    """Return the failovers that are due now. The leader may propose them concurrently."""
    expired = leases_awaiting_failover(state)
    if not expired or watch.leader_since_ms is None or cluster_brake(state, watch):
        return []
    commands = []
    for lease in sorted(expired, key=lambda lease: lease.node):
        assignments = assign(
            state, lease.node, failed_at_ms=lease.renewed_at_ms, age_ms=age_ms, timings=timings
        )
        if watch.silence_ms(lease.node, lease.renewal) < data_loss_wait_ms(lease, watch, timings):
            assignments = [found for found in assignments if not found.may_lose_data]
        placed = [found for found in assignments if found.target]
        if possible := [
            found for found in placed if not power_fencing.awaits_power_off(state, found.vm)
        ]:
            # A VM that waits for a power-off keeps its turn only as long as a slow start would.
            keeps_turn = age_ms - (lease.expired_age_ms or 0) < timings.start_timeout_ms
            in_order = placed if keeps_turn else possible
            unfinished = [found.vm for found in in_order if found.starts]
            unfinished += starting_vms(state, lease.node, age_ms, timings)
            orders = lowest_orders((vm.owner, vm.spec.autostart_order) for vm in unfinished)
            commands += [
                _command(assignment, lease.renewal)
                for assignment in possible
                if not is_restarting(state, assignment.target)
                if not assignment.starts
                or has_turn(assignment.vm.owner, assignment.vm.spec.autostart_order, orders)
            ]
        commands += [_command(found, lease.renewal) for found in _deletions(state, lease.node)]
    return commands


def _deletions(state: ClusterState, node: str) -> list[Assignment]:
    """Choose the nodes that finish the deletion of a fenced node's armed VMs on shared pools."""
    vms = (vm for vm in state.vms_on(node) if failover.can_delete_elsewhere(state, vm))
    assignments = (
        choose_target(state, vm, state.clock_ms)
        for vm in in_start_order(state, vms)
        if vm.is_armed and vm.spec.ha is HaMode.RESTART and vm.moving is UNSET
        if ceph_clients.is_complete(state, vm) and not power_fencing.awaits_power_off(state, vm)
    )
    return [
        found for found in assignments if found.target and not is_restarting(state, found.target)
    ]


def starting_vms(state: ClusterState, node: str, age_ms: int, timings: HaTimings) -> list[VmRecord]:
    """Return the VMs that have just failed over from `node`.

    A VM is included during its `autostart_delay_seconds`, and also until its start finishes or
    times out. The VMs after it in the start order do not fail over meanwhile.
    """
    vms = []
    for old_disk in state.old_disks.values():
        vm = state.vms.get(old_disk.vm) if old_disk.node == node else None
        if vm is None or not vm.failover_ages_ms or vm.power is Power.STOPPED:
            continue
        waited_ms = age_ms - vm.failover_ages_ms[-1]
        is_starting = not vm.settled and vm.report.state is not VmState.FAILED
        if waited_ms < vm.spec.autostart_delay_seconds * 1000 or (
            is_starting and waited_ms < timings.start_timeout_ms
        ):
            vms.append(vm)
    return vms


def _command(assignment: Assignment, renewal: int) -> RecoverVm | ResolveOperation:
    vm = assignment.vm
    if assignment.finishes_migration and vm.moving is not UNSET:
        return ResolveOperation(id=vm.moving, expired_renewal=renewal)
    return RecoverVm(
        uuid=vm.uuid,
        expect_revision=vm.revision,
        node=assignment.target,
        stays_off=(vm.power is not Power.STOPPED and not assignment.starts) or UNSET,
        expired_renewal=renewal,
    )
