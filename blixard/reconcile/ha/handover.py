"""A node's decisions in a handover, in which the node gives up a VM that it cannot run. Pure.

The node lists the guest as *lost*. The guard then kills the guest without libvirt, and libvirt's
hook refuses to start the guest. The node confirms the handover once the guard finds no process.
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.guard.messages import Instructions, Status
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ha.arming import is_acknowledged
from blixard.scheduler.faults import is_reset_harmless
from blixard.scheduler.ha.lost_network import has_lost_shared_cable
from blixard.state.catch_up_status import is_catching_up
from blixard.state.cluster import ClusterState


def handed_over_guests(state: ClusterState, node: str) -> frozenset[str]:
    """Return the VMs that have left in a handover, and whose domains the node has yet to remove.

    These guests stay listed as lost, because a hung libvirtd may still carry out an earlier start.
    """
    if is_catching_up(state, node):
        return frozenset()  # The VMs may have returned since the state backup.
    return frozenset(
        old_disk.vm
        for old_disk in state.old_disks.values()
        if old_disk.node == node and old_disk.awaited and old_disk.handed_over is True
    )


def has_exited(uuid: str, instructions: Instructions, status: Status | None) -> bool:
    """Return whether the guard has found no process of a guest since the guest became lost."""
    is_enforced = uuid in instructions.lost and is_acknowledged(instructions, status)
    return is_enforced and status is not None and uuid not in status.alive


def needs_reset(
    state: ClusterState, node: str, vms: Iterable[VmRecord], status: Status | None
) -> bool:
    """Return whether the node should let its lease expire, so that its host is reset.

    A killed guest cannot exit while its shared pool hangs, and its pending writes could still reach
    the pool. Only a reset discards those writes.
    """
    if has_lost_shared_cable(state, node):
        return True
    lease = state.leases.get(node)
    if lease is None or status is None or not status.alive:
        return False
    is_stuck = any(
        handover.is_automatic and state.age_ms - handover.age_ms >= lease.lease_ms
        for vm in vms
        if vm.uuid in status.alive and vm.is_armed and vm.location.is_shared
        if (handover := vm.current_handover) is not None
    )
    return is_stuck and is_reset_harmless(state, node)
