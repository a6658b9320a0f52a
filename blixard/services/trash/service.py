"""Lists and changes the entries of this node's trash."""

from __future__ import annotations

from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.trash import TrashKind, audit_fields
from blixard.reconcile.deletion import upkeep
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.services.audit.service import record_local_change
from blixard.services.base.context import CallContext
from blixard.services.images.replicas import check_local_node

_Change = r.AddToTrashRequest | r.RestoreFromTrashRequest | r.PurgeTrashRequest
_CHANGES = {
    r.AddToTrashRequest: upkeep.add,
    r.RestoreFromTrashRequest: upkeep.restore,
    r.PurgeTrashRequest: upkeep.purge,
}


async def list_trash(ctx: CallContext, request: r.ListTrashRequest) -> r.ListTrashReply:
    """List the entries, oldest first."""
    return r.ListTrashReply(entries=upkeep.list_entries(_gate(ctx, request.node)))


async def change_entry(ctx: CallContext, request: _Change) -> r.TrashReply:
    """Add, restore or purge the data of an entry."""
    node_ctx, gate = ctx.node_ctx, _gate(ctx, request.node)
    data = _entry(gate, request.id).data

    async def change() -> bool:
        entry = _entry(gate, request.id)
        changed = await _CHANGES[type(request)](gate, entry, dry_run=request.dry_run)
        if changed and not request.dry_run:
            fields = audit_fields(entry.view(node_ctx.node))
            record_local_change(node_ctx, ctx.call, f"trash/{entry.id}", fields)
        return changed

    async with node_ctx.guest_ports().vm_locks.lock(data.key), gate.lock(data):
        await node_ctx.consensus.read_index()
        changed = await run_uninterrupted(change())
        after = gate.trash.entries.get(request.id)
    is_restore = isinstance(request, r.RestoreFromTrashRequest) and not request.dry_run
    if is_restore and data.kind is TrashKind.REPLICA:
        await _merge_replica(ctx, data.key)
    return r.TrashReply(changed=changed, entry=None if after is None else after.view(node_ctx.node))


async def _merge_replica(ctx: CallContext, uuid: str) -> None:
    try:
        await ctx.node_ctx.guest_ports().merge_replica(uuid)
    except BlixardError as error:
        message = f"the replica is in place, but its disks lack the latest changes: {error.message}"
        raise BlixardError(error.code, message) from error


def _gate(ctx: CallContext, node: str) -> DeletionGate:
    if ctx.call.principal.tenants:
        message = "the trash may hold any tenant's data: use a token for all tenants"
        raise BlixardError(Code.PERMISSION_DENIED, message)
    check_local_node(ctx.node_ctx, node)
    return ctx.node_ctx.gate


def _entry(gate: DeletionGate, entry_id: str) -> Entry:
    if (entry := gate.trash.entries.get(entry_id)) is None:
        message = f"node {gate.ports.node} has no trash entry {entry_id}: see 'blixard trash list'"
        raise BlixardError(Code.NOT_FOUND, message, field="id")
    return entry
