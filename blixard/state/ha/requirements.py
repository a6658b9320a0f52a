"""What a VM needs for high availability: three voters, fencing, and a replica or a shared pool.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

from blixard.model.ha import VOTERS_MIN, HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools import ceph_clients
from blixard.state.pools import failover as shared

DISARMED = "high availability is disarmed in this cluster: run 'blixard cluster ha arm'"


def quorum_blocker(state: ClusterState) -> str:
    """Return why the cluster has too few voters for high availability, or ''."""
    voters = len(state.voters())
    if voters >= VOTERS_MIN:
        return ""
    return (
        f"high availability needs {VOTERS_MIN} voters, so that a quorum survives the loss of a "
        f"host, and the cluster has {voters}: add a host or a witness, or promote a node to voter"
    )


def fencing_blocker(state: ClusterState, node: str) -> str:
    """Return why the guests of a node cannot be fenced, or ''."""
    lease = state.leases.get(node)
    if lease is not None and lease.fences_itself:
        return ""
    if (bmc := state.bmcs.get(node)) is not None and bmc.may_power_off:
        return ""
    problem, remedy = (
        ("has no watchdog", "load a watchdog driver such as softdog")
        if lease is not None and lease.guard
        else ("runs no guard", "start blixard-guard.service with a watchdog")
    )
    return (
        f"node {node} cannot be fenced, because it {problem}: {remedy} there, or configure a BMC "
        "that may power off the host"
    )


def loss_ms(vm: VmRecord, replica: StandbyRecord, at_ms: int) -> int:
    """Return the milliseconds of guest writes that a complete replica lacks at the time `at_ms`.

    :param at_ms: a time on the clock of the VM's node.
    """
    if replica.at_rest and replica.at_rest == vm.rest:
        return 0
    return max(at_ms - replica.taken_at_ms, 0)


def is_within_max_loss(vm: VmRecord, replica: StandbyRecord, at_ms: int) -> bool:
    """Return whether a replica is complete, on another node, and recent enough at `at_ms`."""
    usable = replica.is_whole and replica.node != vm.node
    return usable and loss_ms(vm, replica, at_ms) <= vm.spec.allowed_loss_seconds * 1000


def replica_blocker(vm: VmRecord, at_ms: int) -> str:
    """Return why no replica allows automatic failover after a failure at `at_ms`, or ''."""
    if any(is_within_max_loss(vm, replica, at_ms) for replica in vm.kept_standbys):
        return ""
    losses = [
        loss_ms(vm, replica, at_ms)
        for replica in vm.kept_standbys
        if replica.is_whole and replica.node != vm.node
    ]
    if not losses:
        return "the VM has no complete replica on another node"
    cause = ", because replication pauses during a migration" if vm.moving else ""
    return (
        f"the newest replica lags by {-(-min(losses) // 1000)} s, which exceeds max_loss "
        f"({vm.spec.allowed_loss_seconds} s){cause}"
    )


def arming_blocker(state: ClusterState, vm: VmRecord, now_ms: int) -> str:
    """Return which requirement for arming the VM does not meet, or ''.

    The VM also needs a node that could run it: see `blixard.reconcile.ha.prospects`.
    """
    if vm.spec.ha is not HaMode.RESTART:
        return "the VM has no high availability"
    if vm.deleting:
        return "the VM is being deleted"
    if state.ha_disarmed:
        return DISARMED
    return (
        quorum_blocker(state)
        or fencing_blocker(state, vm.node)
        or disks_blocker(state, vm, now_ms)
        or ceph_clients.failover_blocker(state, vm)
    )


def disks_blocker(state: ClusterState, vm: VmRecord, at_ms: int) -> str:
    """Return why no other node has usable disks of the VM after a failure at `at_ms`, or ''."""
    if vm.location.is_shared:
        return shared.arming_blocker(state, vm)
    return replica_blocker(vm, at_ms)
