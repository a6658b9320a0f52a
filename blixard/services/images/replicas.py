"""Implements ListVmImageCopies and DropVmImageCopy, for the image replicas on one node."""

from __future__ import annotations

import asyncio

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs.stored import StoredImage
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.record import ImageRecord
from blixard.reconcile.images.plan import asked_for, contents, predicted, user_named
from blixard.services.base.context import Request
from blixard.services.base.node_context import Ask, Core
from blixard.services.images.distribution import find
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import users_on


async def list_vm_image_copies(
    ctx: Request, request: r.ListVmImageCopiesRequest
) -> r.ListVmImageCopiesReply:
    """List this node's image replicas that the caller can see, with the reason each is kept."""
    core = ctx.core
    check_here(core, request.node)
    known = contents(core.state)
    used, free = await core.images.room()
    copies = [
        await _copy(core, image, known[image.sha256])
        for image in await core.images.list()
        if image.sha256 in known and request.sha256 in {"", image.sha256}
    ]
    return r.ListVmImageCopiesReply(
        node=core.node, used_bytes=used, free_bytes=free, copies=tuple(copies)
    )


async def drop_vm_image_copy(ctx: Request, request: r.DropVmImageCopyRequest) -> r.ImageReply:
    """Remove this node's replica of an image, unless the cluster still needs it."""
    core = ctx.core
    check_here(core, request.node)
    image = find(core.state, request.name, request.version)
    present = core.node in image.holders or await core.images.is_sound(image.sha256)
    if present:
        await core.image_ports.copies.give_up(image.sha256)
    image = core.state.images.get(image.key, image)
    return r.ImageReply(image=views.image(image, core.state), changed=present)


async def whole_on(ask: Ask, sha256: str, nodes: tuple[str, ...]) -> tuple[str, ...]:
    """Return the subset of `nodes` that report an intact replica of the content."""

    async def says_so(node: str) -> bool:
        try:
            reply = await ask(node, r.ListVmImageCopiesRequest(node=node, sha256=sha256))
        except BlixardError:
            return False
        assert isinstance(reply, r.ListVmImageCopiesReply)
        return any(replica.sha256 == sha256 and not replica.damaged for replica in reply.copies)

    answers = await asyncio.gather(*map(says_so, nodes))
    return tuple(node for node, intact in zip(nodes, answers, strict=True) if intact)


def check_here(core: Core, node: str) -> None:
    """Check that `node` is empty or this node; the router forwards calls for other nodes.

    :raises BlixardError: NOT_FOUND if there is no such node; UNAVAILABLE for another node.
    """
    if node in {"", core.node}:
        return
    if node not in core.state.nodes:
        names = ", ".join(sorted(core.state.nodes))
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {node} (nodes: {names})", field="node"
        )
    raise BlixardError(
        Code.UNAVAILABLE, f"the request for {node} reached {core.node}: try again", retry_after=0.1
    )


async def _copy(core: Core, image: StoredImage, records: list[ImageRecord]) -> r.ImageCopy:
    path = core.images.path(image.sha256)
    try:
        since = await in_thread(lambda: path.stat().st_mtime_ns // 1_000_000)
    except FileNotFoundError:  # removed since it was listed
        since = 0
    return r.ImageCopy(
        sha256=image.sha256,
        images=tuple(record.key for record in records),
        allocated_bytes=image.allocated_bytes,
        since_ms=since,
        damaged=not await core.images.is_sound(image.sha256),
        reason=_reason(core.state, core.node, records),
    )


def _reason(state: ClusterState, node: str, records: list[ImageRecord]) -> str:
    """Return why a node must keep a replica, or '' if the replica may be evicted."""
    sha256 = records[0].sha256
    if (vm := users_on(state, node).get(sha256)) is not None:
        return f"{user_named(state, vm)} needs the image"
    asked = asked_for(records, state.nodes[node]) if node in state.nodes else None
    return predicted(state, node).get(sha256, "") if asked is None else asked[1]
