"""Lists, watches and cancels image transfers.

Each node knows only its own incoming transfers, so a list is collected from all nodes.

The list also includes pending transfers, where a node needs an image but has not started to fetch
it. Pending transfers, and the reason for each, are computed from the cluster state.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from functools import partial

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import ImageRecord
from blixard.model.syntax.sizes import format_bytes
from blixard.model.transfer import Priority, Transfer, TransferPhase
from blixard.reconcile.images.eviction import LOW_WATERMARK_PERCENT, DiskSpace, space_shortfalls
from blixard.reconcile.images.plan import WantedImage, records_by_sha256, wanted_images
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.distribution import require_image
from blixard.services.images.replicas import check_local_node
from blixard.state.cluster import ClusterState

POLL_SECONDS = 0.5
"""The polling interval for watching transfers, whose progress changes continuously."""

IDLE_NODE_POLL_RATIO = 10
"""Idle nodes are queried only on every tenth poll, because there may be a thousand nodes."""

KEEPALIVE_SECONDS = 20.0
_ENDED = {TransferPhase.DONE, TransferPhase.FAILED, TransferPhase.CANCELLED}


async def list_image_transfers(
    ctx: CallContext, request: r.ListImageTransfersRequest
) -> r.ImageTransfersReply:
    """List the transfers that the caller can see, by querying the receiving nodes."""
    return await _TransferQuery(ctx.node_ctx, request).poll()


async def watch_image_transfers(
    ctx: CallContext, request: r.WatchImageTransfersRequest
) -> AsyncGenerator[r.ImageTransfersReply, None]:
    """Stream the transfers immediately, after every change, and periodically as a keepalive."""
    requested = r.ListImageTransfersRequest(
        name=request.name, version=request.version, node=request.node
    )
    clock = asyncio.get_running_loop().time
    query, last, sent_at = _TransferQuery(ctx.node_ctx, requested), None, 0.0
    deadline = clock() + request.timeout_seconds if request.timeout_seconds else float("inf")
    earlier_failures: frozenset[tuple[str, int]] | None = None
    while True:
        reply = await query.poll()
        failed = failed_transfers(reply)
        # With `until_done`, a new failure also ends the watch. Failures from before this call are
        # ignored, because those transfers will be retried.
        earlier_failures = failed if earlier_failures is None else earlier_failures
        is_any_needed = any(transfer.reason for transfer in reply.transfers)
        is_done = (
            request.until_done and (not is_any_needed or bool(failed - earlier_failures))
        ) or clock() >= deadline
        if reply != last or is_done or clock() - sent_at > KEEPALIVE_SECONDS:
            yield reply
            last, sent_at = reply, clock()
        if is_done:
            return
        await asyncio.sleep(min(POLL_SECONDS, max(0.0, deadline - clock())))


async def cancel_image_transfer(
    ctx: CallContext, request: r.CancelImageTransferRequest
) -> r.CancelImageTransferReply:
    """Cancel a transfer to this node."""
    node_ctx = ctx.node_ctx
    check_local_node(node_ctx, request.node)
    sha256 = require_image(node_ctx.state, request.name, request.version).sha256
    mover = node_ctx.image_ports.image_transfers
    running = {transfer.sha256 for transfer in mover.transfers() if transfer.phase not in _ENDED}
    if sha256 in running:
        await mover.cancel(sha256)
    return r.CancelImageTransferReply(changed=sha256 in running)


def failed_transfers(reply: r.ImageTransfersReply) -> frozenset[tuple[str, int]]:
    """Return the node and start time of each needed transfer that failed or was cancelled."""
    return frozenset(
        (transfer.node, transfer.started_at_ms)
        for transfer in reply.transfers
        if transfer.reason and transfer.phase in _ENDED - {TransferPhase.DONE}
    )


class _TransferQuery:
    """One caller's query for transfers, which can be polled repeatedly."""

    def __init__(self, node_ctx: NodeContext, request: r.ListImageTransfersRequest) -> None:
        if request.node and request.node not in node_ctx.state.nodes:
            check_local_node(node_ctx, request.node)
        if request.name and not any(
            map(partial(_matches, request), node_ctx.state.images.values())
        ):
            requested = ":".join(filter(None, (request.name, request.version)))
            raise BlixardError(Code.NOT_FOUND, f"there is no image {requested}", field="name")
        self._node_ctx = node_ctx
        self._request = request
        self._matches = partial(_matches, request)
        self._tables: tuple[object, ...] = ()
        self._pending: dict[tuple[str, str], WantedImage] = {}
        self._previously_pending: set[str] = set()
        self._poll_count = 0
        self._transfers_by_node: dict[str, tuple[r.ImageTransfer, ...] | None] = {}

    async def poll(self) -> r.ImageTransfersReply:
        """Return the transfers that have started, followed by the pending transfers."""
        state = self._node_ctx.state
        nodes = [self._request.node] if self._request.node else sorted(state.nodes)
        await self._refresh_pending(state, nodes)
        answers = await self._query_nodes(nodes)
        started = {
            (transfer.node, transfer.sha256): transfer
            for answer in answers.values()
            for transfer in answer or ()
            if transfer.image in state.images
        }
        records = records_by_sha256(state)
        views = [
            replace(transfer, reason=self._pending[key].reason if key in self._pending else "")
            for key, transfer in started.items()
        ]
        for key, wanted_image in self._pending.items():
            image = next(
                (
                    record
                    for record in records.get(wanted_image.sha256, ())
                    if self._matches(record)
                ),
                None,
            )
            if image is not None and key not in started:
                views.append(_pending_view(key[0], image, wanted_image))
        unreachable = tuple(node for node, transfers in answers.items() if transfers is None)
        return r.ImageTransfersReply(transfers=tuple(views), silent=unreachable)

    async def _query_nodes(self, nodes: list[str]) -> dict[str, tuple[r.ImageTransfer, ...] | None]:
        """Return the transfers to each node; None for a node that does not respond."""
        pending_nodes = {node for node, _ in self._pending}
        # Also query the nodes that had a pending transfer at the last poll, because that transfer
        # may have started and finished since.
        busy = {self._node_ctx.node, *pending_nodes, *self._previously_pending}
        self._previously_pending = pending_nodes
        busy.update(name for name, transfers in self._transfers_by_node.items() if transfers)
        to_query = (
            nodes
            if self._poll_count % IDLE_NODE_POLL_RATIO == 0
            else [name for name in nodes if name in busy]
        )
        self._poll_count += 1
        replies = dict(
            zip(to_query, await asyncio.gather(*map(self._query_node, to_query)), strict=True)
        )
        self._transfers_by_node = {
            name: replies.get(name, self._transfers_by_node.get(name, ())) for name in nodes
        }
        return self._transfers_by_node

    async def _refresh_pending(self, state: ClusterState, nodes: list[str]) -> None:
        """Recompute the pending transfers, which is costly, only if their inputs changed."""
        tables = (state.images, state.nodes, state.launches, state.image_rules)
        if self._tables and all(a is b for a, b in zip(tables, self._tables, strict=True)):
            return
        self._tables = tables
        self._pending = await asyncio.to_thread(
            lambda: {
                (node, wanted_image.sha256): wanted_image
                for node in nodes
                for wanted_image in wanted_images(state, node)
            }
        )

    async def _query_node(self, node: str) -> tuple[r.ImageTransfer, ...] | None:
        """Return the transfers to a node, or None if it does not respond."""
        if node == self._node_ctx.node:
            return (*self._local_transfers(), *await self._blocked_by_disk_space())
        if self._node_ctx.state.nodes.get(node) is None:
            return None
        name, version = self._request.name, self._request.version
        request = r.ListImageTransfersRequest(name=name, version=version, node=node)
        try:
            reply = await self._node_ctx.call_peer(node, request)
        except BlixardError:
            return None
        assert isinstance(reply, r.ImageTransfersReply)
        return tuple(
            transfer
            for transfer in reply.transfers
            if transfer.started_at_ms or transfer.sources or transfer.problem
        )

    def _local_transfers(self) -> Iterator[r.ImageTransfer]:
        records = records_by_sha256(self._node_ctx.state)
        for transfer in self._node_ctx.image_ports.image_transfers.transfers():
            image = next(filter(self._matches, records.get(transfer.sha256, ())), None)
            if image is not None:
                yield _transfer_view(self._node_ctx.node, image, transfer)

    async def _blocked_by_disk_space(self) -> list[r.ImageTransfer]:
        """Return the pending transfers to this node that are blocked by a lack of disk space."""
        node_ctx, records = self._node_ctx, records_by_sha256(self._node_ctx.state)
        running = {
            transfer.sha256
            for transfer in node_ctx.image_ports.image_transfers.transfers()
            if transfer.phase not in _ENDED
        }
        pending = [
            wanted_image
            for (node, _), wanted_image in self._pending.items()
            if node == node_ctx.node
        ]
        if not (
            pending := [
                wanted_image for wanted_image in pending if wanted_image.sha256 not in running
            ]
        ):
            return []
        used, free = await node_ctx.images.usage()
        shortfalls = space_shortfalls(pending, DiskSpace(total_bytes=used + free, free_bytes=free))
        views = []
        for wanted_image in pending:
            image = next(filter(self._matches, records.get(wanted_image.sha256, ())), None)
            if image is not None and (count := shortfalls.get(wanted_image.sha256)):
                waiting = _pending_view(node_ctx.node, image, wanted_image)
                problem = no_space_message(node_ctx.node, count, wanted_image)
                views.append(replace(waiting, problem=problem, lacking_bytes=count))
        return views


def no_space_message(node: str, lacking_bytes: int, wanted: WantedImage) -> str:
    """Return the message for a transfer that cannot start for lack of disk space."""
    limit = (
        f"; a prefetch fills the image store to at most {LOW_WATERMARK_PERCENT}%"
        if wanted.priority is Priority.PREFETCH
        else ""
    )
    size = format_bytes(lacking_bytes)
    return f"{node} needs {size} more free space for the image ({lacking_bytes} bytes){limit}"


def _matches(request: r.ListImageTransfersRequest, image: ImageRecord) -> bool:
    return request.name in {"", image.name} and request.version in {"", image.version}


def _pending_view(node: str, image: ImageRecord, wanted: WantedImage) -> r.ImageTransfer:
    return r.ImageTransfer(
        image=image.key,
        sha256=image.sha256,
        node=node,
        priority=wanted.priority,
        reason=wanted.reason,
        total_bytes=image.size_bytes,
    )


def _transfer_view(node: str, image: ImageRecord, transfer: Transfer) -> r.ImageTransfer:
    return r.ImageTransfer(
        image=image.key,
        sha256=image.sha256,
        node=node,
        phase=transfer.phase,
        priority=transfer.priority,
        total_bytes=transfer.total_bytes,
        done_bytes=transfer.done_bytes,
        reused_bytes=transfer.reused_bytes,
        wire_bytes=transfer.wire_bytes,
        bytes_per_second=transfer.bytes_per_second,
        eta_seconds=transfer.eta_seconds or 0,
        started_at_ms=transfer.started_at_ms,
        sources=tuple(
            r.ImageSource(
                node=source.node,
                carrier=source.carrier,
                bytes=source.bytes,
                bytes_per_second=source.bytes_per_second,
                problem=source.problem,
            )
            for source in transfer.sources
        ),
        problem=transfer.problem,
    )
