"""Tells an operator how to get a VM off a host that has a fault. Pure.

A command is advised only if its own planner accepts it. The refusals of ``vm migrate`` and
``vm recover`` therefore never refer to each other.
"""

from __future__ import annotations

from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha import faults
from blixard.scheduler.ha.handover import handover_blocker
from blixard.scheduler.replication.failover import plan_failover
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.health import health_of, host_faults, unhealthy_reason
from blixard.state.pools.disks import access_blocker, local_pools_of


def can_hand_over(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether an operator may fail the VM over although its node is reachable."""
    cannot_exit = faults.has_hung_pool(state, vm) and not faults.is_guest_off(vm)
    return bool(faults.vm_fault(state, vm)) and not (cannot_exit or handover_blocker(state, vm))


def source_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return the fault of the VM's own node that prevents any migration, with a remedy, or ''."""
    if vm.moving or vm.deleting or vm.current_handover:
        return ""
    if reason := unreachable_reason(state, vm.node):
        if not _can_fail_over(state, vm):
            return reason
        return f"{reason}: if that host is off, run 'blixard vm recover {vm.name} --host-is-off'"
    reason = unhealthy_reason(state, vm.node) if health_of(state, vm.node).hypervisor else ""
    if vm.settled and faults.is_guest_off(vm) and not vm.recovering:
        # An offline migration does not touch the disks on shared pools.
        reason = reason or (faults.pool_fault(state, vm) if _lacks_local_pool(state, vm) else "")
    else:
        reason = reason or faults.vm_fault(state, vm) or faults.pool_fault(state, vm)
        if not reason and faults.has_disk_error(state, vm):
            reason = f"a disk error has paused the guest ({vm.report.message})"
    return reason and f"{reason}: {fault_remedy(state, vm)}"


def fault_remedy(state: ClusterState, vm: VmRecord) -> str:
    """Return what an operator can do for a VM that is down or stuck on a reachable node."""
    repair = _repair(state, vm)
    if can_hand_over(state, vm) and _can_fail_over(state, vm):
        return f"{repair}, or run 'blixard vm recover {vm.name}' to restart the VM on another node"
    if faults.has_hung_pool(state, vm):
        if not _can_fail_over(state, vm):
            return repair
        return f"{repair}, or power off that host so that the VM can fail over"
    if vm.recovering or health_of(state, vm.node).hypervisor or _lacks_local_pool(state, vm):
        return repair
    if faults.pool_fault(state, vm) and _can_fail_over(state, vm):
        return f"{repair}, or run 'blixard vm stop {vm.name} --force' and migrate the stopped VM"
    return repair


def _repair(state: ClusterState, vm: VmRecord) -> str:
    remedies = [fault.remedy for fault in host_faults(state, vm.node)]
    if faults.pool_fault(state, vm):
        remedies.append(f"make the pool available on {vm.node}")
    if remedies:
        return " and ".join(remedies)
    if faults.has_disk_error(state, vm):
        return f"free space, or repair the disk and run 'blixard vm resume {vm.name}'"
    return f"remove the cause and run 'blixard vm start {vm.name}'"


def _lacks_local_pool(state: ClusterState, vm: VmRecord) -> bool:
    return bool(access_blocker(state, local_pools_of(state, vm), vm.node))


def _can_fail_over(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM would have a target once its guest is fenced."""
    try:
        plan_failover(state, vm, node="", host_is_off=True, force=False)
    except BlixardError:
        return False
    return True
