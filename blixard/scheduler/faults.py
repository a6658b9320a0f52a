"""Finds the VMs that are down because of a fault of their host, although the host is up. Pure."""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.ha import HaMode
from blixard.model.pool import LEGACY_HUNG_TEXT, PoolReport
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.state.cluster import ClusterState
from blixard.state.failover import has_shut_itself_down
from blixard.state.indexes import node_load
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.health import health_of, unhealthy_reason
from blixard.state.pools.disks import access_blocker, disks_of, local_pools_of, unavailable_message

_OFF = frozenset({VmState.CREATING, VmState.STOPPED, VmState.FAILED})


def should_run(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether neither an operator nor the guest itself has stopped or paused the VM."""
    return vm.power is Power.RUNNING and not (vm.deleting or has_shut_itself_down(state, vm))


def is_guest_off(vm: VmRecord) -> bool:
    """Return whether the guest had no process at its node's last report."""
    return vm.report.state in _OFF


def vm_fault(state: ClusterState, vm: VmRecord) -> str:
    """Return why a VM that should run does not work on its node but might on another node, or ''.

    A guest that keeps running while libvirtd hangs or the data disk is full has no fault.
    """
    if vm.moving is not UNSET or not should_run(state, vm):
        return ""
    if reason := pool_fault(state, vm):
        return reason
    if has_disk_error(state, vm) and not vm.location.is_shared:
        return _disk_error_message(vm)
    if vm.current_attempt is not None and vm.state is VmState.FAILED:
        return f"the guest failed to start on node {vm.node} ({vm.report.message})"
    return unhealthy_reason(state, vm.node) if is_guest_off(vm) else ""


def network_fault(state: ClusterState, vm: VmRecord) -> str:
    """Return which network a running guest has lost on its node, or ''.

    Unlike a `vm_fault`, this fault does not prevent a live migration.
    """
    lost = health_of(state, vm.node).lost_uplinks
    if not lost or is_guest_off(vm) or not should_run(state, vm):
        return ""
    name = next((nic.network for nic in vm.spec.nics if nic.network in lost), "")
    return name and f"network {name} has lost its uplink on node {vm.node}"


def source_fault(state: ClusterState, vm: VmRecord) -> str:
    """Return the fault of the VM's own node that prevents any migration, or ''."""
    if reason := unreachable_reason(state, vm.node):
        return reason
    if health_of(state, vm.node).hypervisor:
        return unhealthy_reason(state, vm.node)
    if vm.settled and is_guest_off(vm) and not vm.recovering:
        # An offline migration does not touch the disks on shared pools.
        return pool_fault(state, vm) if lacks_local_pool(state, vm) else ""
    if has_disk_error(state, vm):
        return _disk_error_message(vm)
    return pool_fault(state, vm) or vm_fault(state, vm)


def can_send_last_changes(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM is in a handover, and its node can still update a replica."""
    if vm.current_handover is None or vm.is_handed_over:
        return False
    if vm.recovering or vm.current_attempt is not None:
        return False  # The guest has not run on this node.
    is_readable = not (health_of(state, vm.node).hypervisor or pool_fault(state, vm))
    return is_readable and any(replica.is_whole for replica in vm.kept_standbys)


def lacks_local_pool(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM's node cannot read a disk that a migration would have to copy."""
    return bool(access_blocker(state, local_pools_of(state, vm), vm.node))


def has_disk_error(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the guest is paused by a disk error."""
    return vm.report.state is VmState.PAUSED and vm.uuid in health_of(state, vm.node).disk_errors


def pool_fault(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM's node has lost one of the VM's pools, or ''."""
    problems = _pool_problems(state, vm).items()
    return next((unavailable_message(pool, vm.node, problem) for pool, problem in problems), "")


def has_hung_pool(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a mount of the VM hangs on its node. A killed guest then cannot exit."""
    return any(
        _is_hung(state.pools[name].reports[vm.node]) and state.pools[name].spec.capabilities.files
        for name in _pool_problems(state, vm)
    )


def may_need_reset(state: ClusterState, node: str) -> bool:
    """Return whether the node has a guest that might be unable to exit for a failover."""
    return any(
        vm.is_armed and (vm.current_handover or has_hung_pool(state, vm))
        for vm in state.vms_on(node)
    )


def is_reset_harmless(state: ClusterState, node: str) -> bool:
    """Return whether all guests of a host have high availability, and are down already."""
    if health_of(state, node).has_foreign_guests is True:
        return False
    vms = (state.vms[uuid] for uuid in state.vms_by_node.get(node, ()))
    return all(
        vm.spec.ha is HaMode.RESTART and (vm.current_handover or vm_fault(state, vm))
        for vm in vms
        if node_load.is_on(vm, state.operations)
    )


def stopped_at_ms(vm: VmRecord) -> int:
    """Return since when the guest is known to have written nothing; 0 if it may still write."""
    attempt = vm.current_attempt
    if attempt is not None and (vm.recovering or vm.state is VmState.FAILED):
        return attempt.failed_at_ms
    return vm.since_ms if vm.state in {VmState.PAUSED, VmState.FAILED} else 0


def _is_hung(report: PoolReport) -> bool:
    return LEGACY_HUNG_TEXT in report.problem if report.is_hung is UNSET else report.is_hung


def _disk_error_message(vm: VmRecord) -> str:
    return f"a disk error on node {vm.node} has paused the guest ({vm.report.message})"


def _pool_problems(state: ClusterState, vm: VmRecord) -> dict[str, str]:
    names = (disk.location.pool for disk in disks_of(state, vm)) if state.pools else ()
    reports = {
        name: state.pools[name].reports.get(vm.node) for name in names if name in state.pools
    }
    return {name: report.problem for name, report in reports.items() if report and report.problem}
