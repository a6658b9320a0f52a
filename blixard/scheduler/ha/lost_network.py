"""Plans the live migration of a highly available VM whose network has lost its uplink. Pure.

`blixard.scheduler.ha.handover` decides when such a VM migrates, and when it fails over instead.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress

from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.operation import BEFORE_SWITCH, MigrationWay, OperationState
from blixard.model.replicated.commands import BeginMigration, CancelOperation
from blixard.model.replicated.health import FLAPPING_LOSSES, LinkRole
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.faults import has_hung_pool, network_fault
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.network.usage import has_networks_of, uplink_losses
from blixard.state.nodes.links import link_faults

MIGRATIONS_PER_NODE_MAX = 4
"""More migrations would only queue, and reserve the capacity that failovers need."""


def flapping_nodes(state: ClusterState, vm: VmRecord) -> set[str]:
    """Return the nodes on which the VM would probably lose its network again."""
    return {node for node in state.health if uplink_losses(state, node, vm) >= FLAPPING_LOSSES}


def connected_nodes(state: ClusterState, vm: VmRecord) -> list[str]:
    """Return the reachable nodes on which all networks of the VM work, and do not flap."""
    flapping = flapping_nodes(state, vm)
    return [
        node
        for node in state.nodes
        if node not in flapping and not unreachable_since(state, node)
        if has_networks_of(state, node, vm)
    ]


def has_lost_shared_cable(state: ClusterState, node: str) -> bool:
    """Return whether a host has lost its first link, and an armed guest's network and pool with it.

    Such a guest can neither migrate nor exit. Without a standby link, the host would be fenced.
    """
    faults = link_faults(state, node)
    down = {f.peer for f in faults if f.role is LinkRole.PREFERRED and f.is_down}
    peers = {voter.name for voter in state.voters() if not unreachable_since(state, voter.name)}
    if state.ha_disarmed or not down or peers - down - {node}:
        return False
    return any(
        network_fault(state, vm) and has_hung_pool(state, vm) and connected_nodes(state, vm)
        for vm in state.vms_on(node)
        if vm.is_armed and vm.location.is_shared
    )


def plan_live_migration(
    state: ClusterState, vm: VmRecord, *, is_overdue: bool, retry_ms: int
) -> BeginMigration | None:
    """Return the VM's migration to a node that has its networks, or None if the VM must wait.

    :param is_overdue: whether the grace period has passed. A flapping uplink may never be down for
        that long, so its VMs leave at once, but only for a node that has had no loss at all.
    :param retry_ms: the pause after a migration of the VM that has failed or was cancelled.
    """
    losses = {node: uplink_losses(state, node, vm) for node in state.nodes}
    is_due = is_overdue or losses[vm.node] >= FLAPPING_LOSSES
    if not is_due or vm.moving or must_wait(state, vm, retry_ms):
        return None
    for losses_max in range(FLAPPING_LOSSES if is_overdue else 1):
        excluded = {node for node, count in losses.items() if count > losses_max}
        request = MigrationRequest(vm=vm.name, live=True, excluded_nodes=excluded)
        with suppress(BlixardError):
            return plan_automatic_migration(state, vm, request, network_fault(state, vm))
    return None


def plan_automatic_migration(
    state: ClusterState, vm: VmRecord, request: MigrationRequest, cause: str
) -> BeginMigration:
    """Like `plan_migration`, but the operation has an ID, and a note that names its cause."""
    body = plan_migration(state, request)
    notes = (f"high availability: {cause}", *body.operation.notes)
    # Each migration raises the VM's revision, so the ID is new without a random source.
    new_id = hashlib.sha256(f"{vm.uuid} {vm.revision}".encode()).hexdigest()[:8]
    return replace(body, operation=replace(body.operation, id=new_id, notes=notes))


def must_wait(state: ClusterState, vm: VmRecord, retry_ms: int) -> bool:
    """Return whether the VM's node has enough migrations, or the VM's last one has just failed."""
    outgoing = [op for op in state.operations.values() if op.source == vm.node and op.vm]
    return sum(not op.ended for op in outgoing) >= MIGRATIONS_PER_NODE_MAX or any(
        op.vm == vm.uuid
        and op.state is not OperationState.COMPLETED
        and 0 <= state.clock_ms - op.since_ms < retry_ms
        for op in outgoing
    )


def plan_cancellation(state: ClusterState, vm: VmRecord) -> CancelOperation | None:
    """Return the command that ends the VM's live migration, unless it is about to complete."""
    migration = state.operations.get(vm.moving) if vm.moving else None
    if migration is None or migration.way is not MigrationWay.LIVE or migration.cancel:
        return None
    return CancelOperation(id=migration.id) if migration.state in BEFORE_SWITCH else None
