"""Tells an operator how to get a VM off a host that has a fault. Pure.

A command is advised only if its own planner accepts it. The refusals of ``vm migrate`` and
``vm recover`` therefore never refer to each other.
"""

from __future__ import annotations

from dataclasses import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import BeginMigration
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.scheduler import faults
from blixard.scheduler.ha.handover import handover_blocker
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.replication.failover import plan_failover
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.health import health_of, host_faults


def can_hand_over(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether an operator may fail the VM over although its node is reachable."""
    cannot_exit = faults.has_hung_pool(state, vm) and not faults.is_guest_off(vm)
    return bool(faults.vm_fault(state, vm)) and not (cannot_exit or handover_blocker(state, vm))


def plan_migration_or_advise(state: ClusterState, request: MigrationRequest) -> BeginMigration:
    """Like `plan_migration`, but the error for a fault of the VM's own node names a remedy."""
    vm = state.vm(request.vm)
    if vm is None or vm.moving or vm.deleting or not (fault := faults.source_fault(state, vm)):
        if vm and vm.has_devices and vm.state is VmState.RUNNING and not request.offline:
            # The refusal advises an offline migration, so first raise what would prevent that.
            plan_migration(state, replace(request, offline=True, live=False))
        return plan_migration(state, request)
    if not unreachable_reason(state, vm.node):
        fault += f": {fault_remedy(state, vm)}"
    elif _can_fail_over(state, vm):
        fault += f": run {advise(f'vm recover {vm.name}', Confirmation.HOST_IS_OFF)}"
    raise BlixardError(Code.FAILED_PRECONDITION, fault, field="vm_name")


def migration_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return what to do instead of a failover: migrate the VM, or remove what prevents that."""
    try:
        plan_migration_or_advise(state, MigrationRequest(vm=vm.name))
    except BlixardError as error:
        return f"the VM cannot migrate now either, because {error.message}"
    return "use blixard vm migrate instead"


def fault_remedy(state: ClusterState, vm: VmRecord) -> str:
    """Return what an operator can do for a VM that is down or stuck on a reachable node."""
    if vm.current_handover is not None:
        return "wait until the failover is complete"
    repair = _repair(state, vm)
    if can_hand_over(state, vm) and _can_fail_over(state, vm):
        return f"{repair}, or run 'blixard vm recover {vm.name}' to restart the VM on another node"
    if faults.has_hung_pool(state, vm):
        if not _can_fail_over(state, vm):
            return repair
        return f"{repair}, or power off that host so that the VM can fail over"
    if vm.recovering or health_of(state, vm.node).hypervisor or faults.lacks_local_pool(state, vm):
        return repair
    if faults.pool_fault(state, vm) and _can_fail_over(state, vm):
        stop = advise(f"vm stop {vm.name}", Confirmation.POWER_OFF)
        return f"{repair}, or run {stop} and migrate the stopped VM"
    return repair


def _repair(state: ClusterState, vm: VmRecord) -> str:
    remedies = [fault.remedy for fault in host_faults(state, vm.node)]
    if faults.pool_fault(state, vm):
        remedies.append(f"make the pool available on {vm.node}")
    if remedies:
        return " and ".join(remedies)
    if faults.has_disk_error(state, vm):
        command = advise(f"vm resume {vm.name}")
        if vm.state is VmState.STOPPING:
            command = advise(f"vm stop {vm.name}", Confirmation.POWER_OFF)
        return f"free space, or repair the disk and run {command}"
    return f"remove the cause and run 'blixard vm start {vm.name}'"


def _can_fail_over(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM would have a target once its guest is fenced."""
    try:
        plan_failover(state, vm, node="", host_is_off=True, force=False)
    except BlixardError:
        return False
    return True
