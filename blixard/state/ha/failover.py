"""The conditions for an automatic failover.

In a manual failover, an operator confirms that the VM's host is off. An automatic failover relies
on the expiry of the node's lease instead, which means that the node is fenced, or on a handover
(`blixard.state.vm.handover`).
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import HaMode
from blixard.model.replicated.handover import FailoverAttempt
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState
from blixard.state.ha import requirements
from blixard.state.outcome import Refused
from blixard.state.pools import ceph_clients, power_fencing
from blixard.state.pools.failover import fencing_blocker, local_volume_blocker
from blixard.state.replay_levels import NODE_HEALTH_LEVEL
from blixard.state.tables import vms as vm_table

FAILOVERS_KEPT = 4
"""How many automatic failovers a VM's record lists. The list serves to limit the failover rate."""


def check_fenced(state: ClusterState, vm: VmRecord, expired_renewal: int) -> None:
    """Check that the VM's guest is fenced, and that the VM may fail over automatically."""
    check_expired(state, vm.node, expired_renewal)
    check_armed(vm)
    check_enabled(state, vm)
    check_powered_off(state, vm)
    if reason := ceph_clients.failover_blocker(state, vm):
        raise Refused(Code.CONFLICT, reason)


def check_expired(state: ClusterState, node: str, renewal: int) -> None:
    """Require that the node's lease has expired, and that `renewal` was its last renewal."""
    lease = state.leases.get(node)
    if lease is None or not lease.has_expired or lease.renewal != renewal:
        raise Refused(Code.CONFLICT, f"the lease of node {node} has not expired")


def check_powered_off(state: ClusterState, vm: VmRecord) -> None:
    """Require the BMC's confirmation if the locks of a pool of the VM cannot fence."""
    if power_fencing.awaits_power_off(state, vm):
        raise Refused(
            Code.CONFLICT, f"the BMC of node {vm.node} has not confirmed that the host is off"
        )


def check_armed(vm: VmRecord) -> None:
    """Refuse the failover of a guest that its node has not promised to fence."""
    if not vm.is_armed:
        raise Refused(Code.CONFLICT, f"VM {vm.name} is not armed")


def check_enabled(state: ClusterState, vm: VmRecord) -> None:
    """Refuse a failover after an operator has turned high availability off."""
    if state.ha_disarmed or vm.spec.ha is not HaMode.RESTART:
        raise Refused(Code.CONFLICT, f"high availability was turned off for VM {vm.name}")


def check_loss(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> None:
    """Refuse a failover that would lose more data than the VM's settings allow."""
    if not vm.location.is_shared:
        check_max_loss(state, vm, replica)
    elif reason := local_volume_blocker(state, vm) or fencing_blocker(state, vm, replica.node):
        raise Refused(Code.CONFLICT, reason)


def failed_at_ms(state: ClusterState, vm: VmRecord) -> int:
    """Return when a fenced guest stopped writing, on the clock of its node."""
    if (handover := vm.current_handover) is not None and handover.is_fenced:
        return handover.stopped_at_ms
    return state.leases[vm.node].renewed_at_ms


def check_max_loss(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> None:
    """Refuse a replica whose lag exceeded `max_loss` when the guest stopped writing."""
    if not requirements.is_within_max_loss(vm, replica, failed_at_ms(state, vm)):
        raise Refused(
            Code.CONFLICT, f"the replica of VM {vm.name} on {replica.node} is older than max_loss"
        )


def with_attempt(state: ClusterState, old: VmRecord) -> ClusterState:
    """Record an automatic failover in the VM's new record. `old` is the record before."""
    earlier = old.current_attempt if old.is_handed_over else None
    if earlier is None:  # Trying the next node does not count as another failover.
        state = with_failover_counted(state, old.uuid)
    vm = state.vms[old.uuid]
    if state.level < NODE_HEALTH_LEVEL or vm.power is not Power.RUNNING:
        return state
    attempt = FailoverAttempt(
        epoch=vm.permit_epoch,
        failed_at_ms=failed_at_ms(state, old),
        failed_nodes=() if earlier is None else (*earlier.failed_nodes, old.node),
    )
    return vm_table.put(state, replace(vm, failover_attempt=attempt))


def with_failover_counted(state: ClusterState, uuid: str) -> ClusterState:
    """Return the state in which the VM's record lists an automatic failover at this time."""
    vm = state.vms[uuid]
    ages = (*(vm.failover_ages_ms or ()), state.age_ms)[-FAILOVERS_KEPT:]
    return vm_table.put(state, replace(vm, failover_ages_ms=ages))
