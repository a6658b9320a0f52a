"""Lists and deletes the old disks that VMs leave on their previous nodes after a failover."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.vm_recovery import DeleteOldDisk, OldDisk, OldDiskRecord
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.pages import paginate
from blixard.services.base.resources import current_vm
from blixard.services.replication.last_copies import check_old_disk_deletion
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.replication.last_copies import is_needed
from blixard.state.replication.old_disks import state_of

REMOVAL_SECONDS = 10.0
"""How long the call waits for a reachable node to remove the files."""


async def list_old_disks(ctx: CallContext, request: r.ListOldDisksRequest) -> r.ListOldDisksReply:
    """List the old disks that match every filter, sorted by VM name and then oldest first."""
    state = ctx.node_ctx.state
    matching = (
        disk
        for disk in sorted(state.old_disks.values(), key=_sort_key)
        if request.name in {"", disk.name}
        and request.node in {"", disk.node}
        and request.tenant in {"", disk.owner}
    )
    page, token = paginate(matching, request, _sort_key)
    disks = tuple(_old_disk_view(disk, state) for disk in page)
    return r.ListOldDisksReply(old_disks=disks, next_page_token=token)


async def delete_old_disk(
    ctx: CallContext, request: r.DeleteOldDiskRequest
) -> r.DeleteOldDiskReply:
    """Request deletion of an old disk, and wait briefly for it to complete."""
    node_ctx = ctx.node_ctx
    is_confirmed = request.data_lost and not _is_of_hidden_vm(node_ctx.state, request.id)
    body = DeleteOldDisk(id=request.id, data_lost=is_confirmed or UNSET)
    if not is_confirmed and ctx.stored_outcome() is None:
        ctx.dry_run(body)  # A refusal that no override lifts comes first.
        await check_old_disk_deletion(node_ctx, request.id)
    await ctx.commit(lambda _: Decision(body=body))
    with suppress(TimeoutError):
        async with asyncio.timeout(REMOVAL_SECONDS):
            async for _ in node_ctx.consensus.watch():
                disk = node_ctx.state.old_disks.get(request.id)
                if disk is None or unreachable_reason(node_ctx.state, disk.node):
                    break
    disk = node_ctx.state.old_disks.get(request.id)
    return r.DeleteOldDiskReply(
        old_disk=None if disk is None else _old_disk_view(disk, node_ctx.state)
    )


def _is_of_hidden_vm(state: ClusterState, key: str) -> bool:
    """A former tenant cannot accept a data loss on behalf of the VM's tenant."""
    disk = state.old_disks.get(key)
    return disk is not None and disk.vm in state.vms and current_vm(state, disk.vm) is None


def _sort_key(disk: OldDiskRecord) -> tuple[str, int, str]:
    return disk.name, disk.at_ms, disk.id


def _old_disk_view(disk: OldDiskRecord, state: ClusterState) -> OldDisk:
    return OldDisk(
        id=disk.id,
        name=disk.name,
        node=disk.node,
        state=state_of(state, disk),
        at_ms=disk.at_ms,
        size_bytes=disk.size_bytes,
        paths=disk.paths,
        tenant=disk.owner,
        split_brain_at_ms=disk.split_brain_at_ms or 0,
        needed=not disk.data_lost and is_needed(state, disk),
        vm_name=vm.name if (vm := state.vms.get(disk.vm)) and vm.owner == disk.owner else "",
        root_only=disk.is_root_only,
        image=disk.origin.image.key if disk.origin and disk.origin.image else "",
        cause=disk.cause,
        expires_at_ms=disk.expires_at_ms,
    )
