"""Deletes an orphan, or data of another cluster."""

from __future__ import annotations

from contextlib import suppress

from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.trash import TrashKind
from blixard.reconcile.deletion import upkeep
from blixard.reconcile.deletion.guest_data import GuestData, Part
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.unused.finder import UnrecordedData
from blixard.services.audit.service import record_local_change
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.unused import selection


async def delete_unused_data(
    ctx: CallContext, request: r.DeleteUnusedDataRequest
) -> r.DeleteUnusedDataReply:
    """Delete data at once, as a purge from the trash does, so that a full disk gains space."""
    node_ctx, finder = ctx.node_ctx, selection.finder_for(ctx, request.node)
    gate = node_ctx.gate
    async with gate.unrecorded_data_lock:
        found, warnings = await finder.find()
        data = selection.select(node_ctx.node, found, request.id, warnings)
        guest_data = _guest_data(node_ctx, data)

        async def delete() -> None:
            is_off = request.old_cluster_is_off
            await selection.require_unused(node_ctx, data, old_cluster_is_off=is_off)
            findings = await gate.examine(guest_data, Cause.DISCARDED)
            entry = await gate.trash.new_entry(guest_data, findings)
            await upkeep.purge(gate, entry, dry_run=request.dry_run)
            if not request.dry_run:
                fields = ("deleted", f"uuid={data.uuid}", f"path={data.path}")
                record_local_change(node_ctx, ctx.call, f"unused/{data.id}", fields)
                with suppress(BlixardError):  # The data is gone, and the rest uses little space.
                    await selection.forget(node_ctx, data)

        async with selection.locked(node_ctx, data):
            await run_uninterrupted(delete())
    return r.DeleteUnusedDataReply(paths=data.paths)


def _guest_data(node_ctx: NodeContext, data: UnrecordedData) -> GuestData:
    parts = (Part(data.path, data.pool), *map(Part, filter(None, [data.vm_directory])))
    kind = TrashKind.VM if selection.owns_domain(node_ctx, data) else TrashKind.DISK
    return GuestData(kind, data.uuid if kind is TrashKind.VM else data.id, parts)
