"""Implements ListVmImageCopies and DropVmImageCopy, for the image replicas on one node."""

from __future__ import annotations

import asyncio

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs.stored import StoredImage
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import ImageRecord
from blixard.reconcile.images.plan import (
    describe_vm,
    explicit_demand,
    predict_images,
    records_by_sha256,
)
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext, PeerCaller
from blixard.services.images.distribution import require_image
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import drop_blocker, image_users_on
from blixard.state.images.sources import source_nodes


async def list_vm_image_copies(
    ctx: CallContext, request: r.ListVmImageCopiesRequest
) -> r.ListVmImageCopiesReply:
    """List this node's image replicas that the caller can see, with the reason each is kept."""
    node_ctx = ctx.node_ctx
    check_local_node(node_ctx, request.node)
    records = records_by_sha256(node_ctx.state)
    used, free = await node_ctx.images.usage()
    copies = [
        await _replica_view(node_ctx, image, records[image.sha256])
        for image in await node_ctx.images.list()
        if image.sha256 in records and request.sha256 in {"", image.sha256}
    ]
    return r.ListVmImageCopiesReply(
        node=node_ctx.node, used_bytes=used, free_bytes=free, copies=tuple(copies)
    )


async def drop_vm_image_copy(ctx: CallContext, request: r.DropVmImageCopyRequest) -> r.ImageReply:
    """Remove this node's replica of an image, unless the cluster still needs it."""
    node_ctx = ctx.node_ctx
    check_local_node(node_ctx, request.node)
    image = require_image(node_ctx.state, request.name, request.version)
    present = node_ctx.node in image.holders or await node_ctx.images.is_intact(image.sha256)
    if present:
        await node_ctx.image_ports.image_replicas.drop(image.sha256)
    image = node_ctx.state.images.get(image.key, image)
    return r.ImageReply(image=views.image(image, node_ctx.state), changed=present)


async def nodes_with_intact_replica(
    call_peer: PeerCaller, sha256: str, nodes: tuple[str, ...]
) -> tuple[str, ...]:
    """Return the subset of `nodes` that report an intact replica of the content."""

    async def confirms(node: str) -> bool:
        try:
            reply = await call_peer(node, r.ListVmImageCopiesRequest(node=node, sha256=sha256))
        except BlixardError:
            return False
        assert isinstance(reply, r.ListVmImageCopiesReply)
        return any(replica.sha256 == sha256 and not replica.damaged for replica in reply.copies)

    confirmations = await asyncio.gather(*map(confirms, nodes))
    return tuple(node for node, intact in zip(nodes, confirmations, strict=True) if intact)


def check_local_node(node_ctx: NodeContext, node: str) -> None:
    """Check that `node` is empty or this node; the router forwards calls for other nodes.

    :raises BlixardError: NOT_FOUND if there is no such node; UNAVAILABLE for another node.
    """
    if node in {"", node_ctx.node}:
        return
    if node not in node_ctx.state.nodes:
        names = ", ".join(sorted(node_ctx.state.nodes))
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {node} (nodes: {names})", field="node"
        )
    if node not in node_ctx.state.members:
        raise BlixardError(Code.UNAVAILABLE, f"node {node} has not joined the cluster again")
    raise BlixardError(
        Code.UNAVAILABLE,
        f"the request for {node} reached {node_ctx.node}: try again",
        retry_after=0.1,
    )


async def _replica_view(
    node_ctx: NodeContext, image: StoredImage, records: list[ImageRecord]
) -> r.ImageCopy:
    path = node_ctx.images.path(image.sha256)
    try:
        since_ms = await in_thread(lambda: path.stat().st_mtime_ns // 1_000_000)
    except FileNotFoundError:  # removed since it was listed
        since_ms = 0
    return r.ImageCopy(
        sha256=image.sha256,
        images=tuple(record.key for record in records),
        allocated_bytes=image.allocated_bytes,
        since_ms=since_ms,
        damaged=not await node_ctx.images.is_intact(image.sha256),
        reason=_retention_reason(node_ctx.state, node_ctx.node, records),
    )


def _retention_reason(state: ClusterState, node: str, records: list[ImageRecord]) -> str:
    """Return why a node must keep a replica, or '' if the replica may be evicted."""
    sha256 = records[0].sha256
    if (vm := image_users_on(state, node).get(sha256)) is not None:
        return f"{describe_vm(state, vm)} needs the image"
    demand = explicit_demand(records, state.nodes[node]) if node in state.nodes else None
    if demand is not None:
        return demand[1]
    sources = source_nodes(records)
    if drop_blocker(state, sha256, node, sources):
        return "too few other replicas" if sources - {node} else "the only replica"
    return predict_images(state, node).get(sha256, "")
