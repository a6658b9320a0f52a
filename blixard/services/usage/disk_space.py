"""Implements ListDiskSpace, which joins the records with the measurements of the nodes."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from blixard.aiokit.pacing import compute
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.usage.gathering import Gatherer
from blixard.state.pools.space_users import SpaceUser, select, with_sizes

_LIST_VMS, _LIST_VOLUMES = BY_KEY["VmService/ListVms"], BY_KEY["VolumeService/ListVolumes"]


async def list_disk_space(
    ctx: CallContext, request: r.ListDiskSpaceRequest
) -> r.ListDiskSpaceReply:
    """Return the entries that match every filter, and that the caller may list."""
    state = ctx.node_ctx.state
    if request.node and request.node not in state.nodes:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {request.node}", field="node")
    kinds = visible_kinds(ctx)
    users = [user for user in await compute(select, state, request) if user.entry.kind in kinds]
    # The nodes cache their measurements. A shared reply would hide a change that was just made.
    entries, missing_nodes = await measure(ctx.node_ctx, users, Gatherer())
    return r.ListDiskSpaceReply(
        entries=tuple(entries[: request.limit or None]),
        total=len(entries),
        missing_nodes=missing_nodes,
    )


async def measure_local_disks(
    ctx: CallContext, request: r.MeasureLocalDisksRequest
) -> r.MeasureLocalDisksReply:
    """Return this node's measurements."""
    meter = ctx.node_ctx.guest_ports().space_meter
    return r.MeasureLocalDisksReply(tuple(await meter.read(request.ids, request.snapshots_of)))


def visible_kinds(ctx: CallContext) -> set[r.DiskSpaceKind]:
    """Return the kinds of entries whose names the policies let the caller list."""
    kinds = set()
    if ctx.denial(_LIST_VMS, _LIST_VMS.request()) is None:
        kinds = set(r.DiskSpaceKind) - {r.DiskSpaceKind.VOLUME}
    if ctx.denial(_LIST_VOLUMES, _LIST_VOLUMES.request()) is None:
        kinds.add(r.DiskSpaceKind.VOLUME)
    return kinds


async def measure(
    node_ctx: NodeContext, users: Sequence[SpaceUser], gatherer: Gatherer
) -> tuple[list[r.DiskSpace], tuple[str, ...]]:
    """Return the entries with their sizes, largest first, and the nodes that did not answer."""
    requests = await compute(_requests_by_node, users)
    replies, own = await asyncio.gather(
        gatherer.ask_peers(node_ctx, requests),
        _measure_locally(node_ctx, requests.get(node_ctx.node)),
    )
    replies[node_ctx.node] = own
    measured = {disk.id: disk for reply in replies.values() if reply for disk in reply.disks}
    missing_nodes = tuple(sorted(node for node in requests if replies.get(node) is None))
    return await compute(with_sizes, users, measured), missing_nodes


async def _measure_locally(
    node_ctx: NodeContext, request: r.MeasureLocalDisksRequest | None
) -> r.MeasureLocalDisksReply | None:
    if request is None:
        return None
    try:
        meter = node_ctx.guest_ports().space_meter
    except BlixardError:  # the hypervisor is not available yet
        return None
    return r.MeasureLocalDisksReply(tuple(await meter.read(request.ids, request.snapshots_of)))


def _requests_by_node(users: Iterable[SpaceUser]) -> dict[str, r.MeasureLocalDisksRequest]:
    ids: dict[str, set[str]] = defaultdict(set)
    snapshots_of: dict[str, set[str]] = defaultdict(set)
    for user in users:
        ids[user.entry.node].update(user.parts)
        if user.entry.kind is r.DiskSpaceKind.SNAPSHOT:
            snapshots_of[user.entry.node].update(user.parts)
    return {
        node: r.MeasureLocalDisksRequest(
            tuple(sorted(ids[node])), tuple(sorted(snapshots_of[node]))
        )
        for node in ids
    }
