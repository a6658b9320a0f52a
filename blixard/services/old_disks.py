"""The disks that recovered VMs have left on their old hosts: listed, and deleted by order."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from blixard.model import requests as r
from blixard.model.vm_recovery import DeleteOldDisk, OldDisk, OldDiskRecord
from blixard.services.core import Decision, Request
from blixard.services.pages import page
from blixard.state.cluster import ClusterState
from blixard.state.old_disks import state_of
from blixard.state.silence import why_unknown

REMOVAL_SECONDS = 10.0
"""So long a caller waits for a node that answers to remove the files."""


async def list_old_disks(ctx: Request, request: r.ListOldDisksRequest) -> r.ListOldDisksReply:
    """Those that match every filter, by their VM's name and then the oldest first."""
    state = ctx.core.state
    found = (
        one
        for one in sorted(state.old_disks.values(), key=_place)
        if request.name in {"", one.name}
        and request.node in {"", one.node}
        and request.tenant in {"", one.owner}
    )
    shown, token = page(found, request, _place)
    disks = tuple(_view(one, state) for one in shown)
    return r.ListOldDisksReply(old_disks=disks, next_page_token=token)


async def delete_old_disk(ctx: Request, request: r.DeleteOldDiskRequest) -> r.DeleteOldDiskReply:
    """Order its removal, and wait a little for it."""
    core = ctx.core
    await ctx.commit(lambda _: Decision(body=DeleteOldDisk(id=request.id)))
    with suppress(TimeoutError):
        async with asyncio.timeout(REMOVAL_SECONDS):
            async for _ in core.consensus.watch():
                one = core.state.old_disks.get(request.id)
                if one is None or why_unknown(core.state, one.node):
                    break
    one = core.state.old_disks.get(request.id)
    return r.DeleteOldDiskReply(old_disk=None if one is None else _view(one, core.state))


def _place(one: OldDiskRecord) -> tuple[str, int, str]:
    return one.name, one.at_ms, one.id


def _view(one: OldDiskRecord, state: ClusterState) -> OldDisk:
    return OldDisk(
        id=one.id,
        name=one.name,
        node=one.node,
        state=state_of(state, one),
        at_ms=one.at_ms,
        size_bytes=one.size_bytes,
        paths=one.paths,
        tenant=one.owner,
        split_brain_at_ms=one.split_brain_at_ms or 0,
    )
