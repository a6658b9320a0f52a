"""Rules for arming and disarming VMs.

When a node's lease expires, the leader fails over the node's *armed* VMs. A service on the node,
the guard, has a list of guests that it fences on that expiry. A VM may therefore be armed only
while its guest is on that list. The node adds a guest to the list before proposing `ArmVms`, and
removes the guest only after `DisarmVms` or `ReleaseLease` has been committed.

A run permit is the fencing token (node and epoch) that allows one node to run a VM. A VM is armed
for one epoch only. A migration or a failover starts a new epoch, so the new node must arm the VM
again.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.ha import HaMode, LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import ArmVms, DisarmVms, LeaseRecord, ReleaseLease, SetHaArmed
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.ha import leases
from blixard.state.outcome import Refused
from blixard.state.pools import ceph_clients
from blixard.state.tables import vms as vm_table

RuleResult = tuple[ClusterState, str]


def check_turn(lease: LeaseRecord, turn: int) -> None:
    """Refuse a delayed `ArmVms`, which the node proposed before it last disarmed VMs."""
    if lease.turn != turn:
        raise Refused(Code.CONFLICT, f"node {lease.node} has disarmed VMs concurrently")


def arm(state: ClusterState, command: c.Command, body: ArmVms) -> RuleResult:
    """Arm the listed VMs that the proposer still owns and that still ask for high availability."""
    lease = leases.require_lease(state, command.proposer)
    check_turn(lease, body.turn)
    if lease.state is not LeaseState.ACTIVE:
        raise Refused(Code.CONFLICT, f"node {lease.node} must renew its lease before it arms VMs")
    if state.ha_disarmed:
        raise Refused(Code.CONFLICT, "high availability is disarmed in this cluster")
    for uuid, epoch in sorted(body.epochs.items()):
        vm = state.vms.get(uuid)
        is_current = vm and (vm.node, vm.permit_epoch) == (lease.node, epoch)
        if vm and is_current and vm.spec.ha is HaMode.RESTART and is_fencing_enough(vm, body):
            state = vm_table.put(state, replace(vm, armed_epoch=epoch))
    # The node's last renewal may be old. Counting this command as a renewal restarts the leader's
    # timer for the lease's expiry, which gives the guard a complete lease duration to fence the
    # newly armed guests.
    return leases.put(state, leases.renewed(lease)), lease.node


def is_fencing_enough(vm: VmRecord, body: ArmVms) -> bool:
    """Return whether the guard will fence the guest as its disks and devices require."""
    return not vm.is_fenced_by_kill or vm.uuid in (body.shared or ())


def disarm(state: ClusterState, command: c.Command, body: DisarmVms) -> RuleResult:
    """Disarm the listed VMs that the proposer still owns. The command is never refused."""
    vms = (state.vms.get(uuid) for uuid in body.uuids)
    state = _disarmed(state, [vm for vm in vms if vm and vm.node == command.proposer])
    if (lease := state.leases.get(command.proposer)) is not None:
        state = leases.put(state, replace(lease, turn=lease.turn + 1))
    return state, command.proposer


def release(state: ClusterState, command: c.Command, body: ReleaseLease) -> RuleResult:
    """Record the orderly stop of the proposer's daemon or host."""
    lease = state.leases.get(command.proposer)
    if lease is None:
        return state, command.proposer
    leases.check_not_banned(lease)
    if not body.host_shuts_down:
        state = _disarmed(state, state.vms_on(lease.node))
    released = replace(
        leases.renewed(lease),
        state=LeaseState.SHUT_DOWN if body.host_shuts_down else LeaseState.RELEASED,
        renewed_at_ms=command.at_ms,
        turn=lease.turn + 1,
    )
    return leases.put(state, released), lease.node


def set_armed(state: ClusterState, command: c.Command, body: SetHaArmed) -> RuleResult:
    """Turn automatic failover on or off for the whole cluster.

    When it is turned off, failovers stop immediately, and each node then disarms its VMs.
    """
    return replace(state, ha_disarmed=not body.armed), "ha"


def disarm_node(state: ClusterState, node: str) -> ClusterState:
    """Disarm all VMs of a node, and refuse any `ArmVms` that the node has proposed earlier."""
    state = _disarmed(state, state.vms_on(node))
    lease = state.leases.get(node)
    return state if lease is None else leases.put(state, replace(lease, turn=lease.turn + 1))


def after_disaster_recovery(state: ClusterState) -> ClusterState:
    """Return the state without leases or armed VMs.

    If any VM has high availability, automatic failover is also turned off for the whole cluster.
    The reason is that the state after a disaster recovery may be older than the state on the other
    hosts. A VM that is armed in the recovered state may have been disarmed since. Its guest would
    then not be fenced, and a failover could make the VM run twice.
    """
    state = replace(_disarmed(state, state.vms.values()), leases=HashTrieMap())
    state = ceph_clients.after_disaster_recovery(state)
    in_use = any(vm.spec.ha is HaMode.RESTART for vm in state.vms.values())
    return replace(state, ha_disarmed=state.ha_disarmed or in_use)


def _disarmed(state: ClusterState, vms: Iterable[VmRecord]) -> ClusterState:
    for vm in sorted((vm for vm in vms if vm.armed_epoch is not UNSET), key=lambda vm: vm.uuid):
        state = vm_table.put(state, replace(state.vms[vm.uuid], armed_epoch=UNSET))
    return state


def set_armed_audit_fields(
    before: ClusterState, command: c.Command, body: SetHaArmed
) -> tuple[str, ...]:
    """Return the audit fields: the new setting."""
    return ("armed" if body.armed else "disarmed",)
