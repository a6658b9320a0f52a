"""Lists, watches and cancels image transfers. Each node knows only its own incoming transfers.

The list also includes pending transfers with their reasons, which are derived from the state.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from functools import partial

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.record import ImageRecord
from blixard.model.sizes import format_bytes
from blixard.model.transfer import Priority, Transfer, TransferPhase
from blixard.reconcile.images.eviction import CALM_PERCENT, Room, without_room
from blixard.reconcile.images.plan import Want, contents, wants
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.images.distribution import find
from blixard.services.images.replicas import check_here
from blixard.state.cluster import ClusterState

LOOK_SECONDS = 0.5
"""The polling interval for watching transfers, whose progress changes continuously."""

ALL_EVERY = 10
"""Idle nodes are queried only on every tenth poll, because there may be a thousand nodes."""

SIGN_OF_LIFE_SECONDS = 20.0
_ENDED = {TransferPhase.DONE, TransferPhase.FAILED, TransferPhase.CANCELLED}


async def list_image_transfers(
    ctx: Request, request: r.ListImageTransfersRequest
) -> r.ImageTransfersReply:
    """List the transfers that the caller can see, querying each node for its own."""
    return await _Listing(ctx.core, request).look()


async def watch_image_transfers(
    ctx: Request, request: r.WatchImageTransfersRequest
) -> AsyncGenerator[r.ImageTransfersReply, None]:
    """Stream the transfers immediately, after every change, and periodically as a keepalive."""
    wanted = r.ListImageTransfersRequest(
        name=request.name, version=request.version, node=request.node
    )
    clock = asyncio.get_running_loop().time
    listing, last, sent_at = _Listing(ctx.core, wanted), None, 0.0
    until = clock() + request.timeout_seconds if request.timeout_seconds else float("inf")
    earlier: frozenset[tuple[str, int]] | None = None
    while True:
        now = await listing.look()
        failed = failures(now)
        # Ignore failures from before this call, because those transfers are retried.
        earlier = failed if earlier is None else earlier
        due = any(transfer.reason for transfer in now.transfers)
        over = (request.until_done and (not due or failed > earlier)) or clock() >= until
        if now != last or over or clock() - sent_at > SIGN_OF_LIFE_SECONDS:
            yield now
            last, sent_at = now, clock()
        if over:
            return
        await asyncio.sleep(min(LOOK_SECONDS, max(0.0, until - clock())))


async def cancel_image_transfer(
    ctx: Request, request: r.CancelImageTransferRequest
) -> r.CancelImageTransferReply:
    """Cancel a transfer to this node."""
    core = ctx.core
    check_here(core, request.node)
    sha256 = find(core.state, request.name, request.version).sha256
    mover = core.image_ports.mover
    running = {transfer.sha256 for transfer in mover.transfers() if transfer.phase not in _ENDED}
    if sha256 in running:
        await mover.cancel(sha256)
    return r.CancelImageTransferReply(changed=sha256 in running)


def failures(seen: r.ImageTransfersReply) -> frozenset[tuple[str, int]]:
    """Return the node and start time of each needed transfer that failed or was cancelled."""
    return frozenset(
        (transfer.node, transfer.started_at_ms)
        for transfer in seen.transfers
        if transfer.reason and transfer.phase in _ENDED - {TransferPhase.DONE}
    )


class _Listing:
    """One caller's query for transfers, which can be polled repeatedly."""

    def __init__(self, core: Core, request: r.ListImageTransfersRequest) -> None:
        if request.node and request.node not in core.state.nodes:
            check_here(core, request.node)
        if request.name and not any(map(partial(_matches, request), core.state.images.values())):
            wanted = ":".join(filter(None, (request.name, request.version)))
            raise BlixardError(Code.NOT_FOUND, f"there is no image {wanted}", field="name")
        self._core = core
        self._request = request
        self._matches = partial(_matches, request)
        self._tables: tuple[object, ...] = ()
        self._due: dict[tuple[str, str], Want] = {}
        self._due_before: set[str] = set()
        self._looks = 0
        self._answers: dict[str, tuple[r.ImageTransfer, ...] | None] = {}

    async def look(self) -> r.ImageTransfersReply:
        """Return the transfers that have started, followed by the pending transfers."""
        state = self._core.state
        nodes = [self._request.node] if self._request.node else sorted(state.nodes)
        await self._follow(state, nodes)
        answers = await self._answered(nodes)
        moving = {
            (transfer.node, transfer.sha256): transfer
            for answer in answers.values()
            for transfer in answer or ()
            if transfer.image in state.images
        }
        known = contents(state)
        found = [
            replace(transfer, reason=self._due[key].reason if key in self._due else "")
            for key, transfer in moving.items()
        ]
        for key, want in self._due.items():
            image = next(
                (record for record in known.get(want.sha256, ()) if self._matches(record)), None
            )
            if image is not None and key not in moving:
                found.append(_waiting(key[0], image, want))
        silent = tuple(node for node, transfers in answers.items() if transfers is None)
        return r.ImageTransfersReply(transfers=tuple(found), silent=silent)

    async def _answered(self, nodes: list[str]) -> dict[str, tuple[r.ImageTransfer, ...] | None]:
        """Return the transfers to each node; None for a node that does not respond."""
        due = {node for node, _ in self._due}
        # A transfer that was pending at the last poll may have started and finished since.
        busy = {self._core.node, *due, *self._due_before}
        self._due_before = due
        busy.update(name for name, transfers in self._answers.items() if transfers)
        asked = nodes if self._looks % ALL_EVERY == 0 else [name for name in nodes if name in busy]
        self._looks += 1
        known = dict(zip(asked, await asyncio.gather(*map(self._ask, asked)), strict=True))
        self._answers = {name: known.get(name, self._answers.get(name, ())) for name in nodes}
        return self._answers

    async def _follow(self, state: ClusterState, nodes: list[str]) -> None:
        """Recompute the pending transfers only if their inputs changed, because that is costly."""
        tables = (state.images, state.nodes, state.launches, state.image_rules)
        if self._tables and all(a is b for a, b in zip(tables, self._tables, strict=True)):
            return
        self._tables = tables
        self._due = await asyncio.to_thread(
            lambda: {(node, want.sha256): want for node in nodes for want in wants(state, node)}
        )

    async def _ask(self, node: str) -> tuple[r.ImageTransfer, ...] | None:
        """Return the transfers to a node, or None if it does not respond."""
        if node == self._core.node:
            return (*self._here(), *await self._without_room())
        if self._core.state.nodes.get(node) is None:
            return None
        name, version = self._request.name, self._request.version
        own = r.ListImageTransfersRequest(name=name, version=version, node=node)
        try:
            reply = await self._core.ask(node, own)
        except BlixardError:
            return None
        assert isinstance(reply, r.ImageTransfersReply)
        return tuple(
            transfer
            for transfer in reply.transfers
            if transfer.started_at_ms or transfer.sources or transfer.problem
        )

    def _here(self) -> Iterator[r.ImageTransfer]:
        known = contents(self._core.state)
        for transfer in self._core.image_ports.mover.transfers():
            image = next(filter(self._matches, known.get(transfer.sha256, ())), None)
            if image is not None:
                yield _view(self._core.node, image, transfer)

    async def _without_room(self) -> list[r.ImageTransfer]:
        """Return the pending transfers to this node that are blocked by a lack of disk space."""
        core, known = self._core, contents(self._core.state)
        moving = {
            transfer.sha256
            for transfer in core.image_ports.mover.transfers()
            if transfer.phase not in _ENDED
        }
        due = [want for (node, _), want in self._due.items() if node == core.node]
        if not (due := [want for want in due if want.sha256 not in moving]):
            return []
        used, free = await core.images.room()
        lacking = without_room(due, Room(total_bytes=used + free, free_bytes=free))
        found = []
        for want in due:
            image = next(filter(self._matches, known.get(want.sha256, ())), None)
            if image is not None and (count := lacking.get(want.sha256)):
                waiting = _waiting(core.node, image, want)
                problem = no_room(core.node, count, want)
                found.append(replace(waiting, problem=problem, lacking_bytes=count))
        return found


def no_room(node: str, lacking_bytes: int, want: Want) -> str:
    """Return the message for a transfer that cannot start for lack of disk space."""
    limit = (
        f"; a prefetch fills the image store to at most {CALM_PERCENT}%"
        if want.priority is Priority.PREFETCH
        else ""
    )
    size = format_bytes(lacking_bytes)
    return f"{node} needs {size} more free space for the image ({lacking_bytes} bytes){limit}"


def _matches(request: r.ListImageTransfersRequest, image: ImageRecord) -> bool:
    return request.name in {"", image.name} and request.version in {"", image.version}


def _waiting(node: str, image: ImageRecord, want: Want) -> r.ImageTransfer:
    return r.ImageTransfer(
        image=image.key,
        sha256=image.sha256,
        node=node,
        priority=want.priority,
        reason=want.reason,
        total_bytes=image.size_bytes,
    )


def _view(node: str, image: ImageRecord, transfer: Transfer) -> r.ImageTransfer:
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
