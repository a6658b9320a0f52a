"""Nodes that each have an image store and share the log of one complete node.

Images are copied directly between the stores, chunk by chunk.
"""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from blixard.images.blobs.serving import open_stored
from blixard.images.download.incoming import open_incoming
from blixard.images.ports import FetchOrder, StreamOrder
from blixard.images.store import ImageStore
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.boot_traces import ChunkRuns
from blixard.model.replicated.records import NodeRecord
from blixard.model.transfer import Source, Transfer, TransferPhase
from blixard.reconcile.images.loop import ImageLoop
from blixard.reconcile.images.replicas import ImageReplicaPorts, ImageReplicas
from blixard.services.images.orphan_sweep import ImportTracker
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.deletion_gate import make_gate


class FakeStream:
    """An ImageStream that serves nothing. `check` succeeds while `is_readable` is set."""

    def __init__(self, order: StreamOrder, listener: int) -> None:
        self.order = order
        self.is_readable = True
        self.trace: ChunkRuns = ()
        self.closed = asyncio.Event()
        self._listener = listener

    async def serve(self) -> None:
        """Nothing connects to a fake guest's export."""

    async def check(self, seconds: float) -> None:
        if not self.is_readable:
            raise BlixardError(Code.UNAVAILABLE, "the range has not arrived")

    async def boot_trace(self) -> ChunkRuns:
        return self.trace

    async def close(self) -> None:
        os.close(self._listener)
        self.closed.set()


class StoreMover:
    """An ImageMover that reads the other nodes' stores. Nodes in `unreachable` are unreachable.

    `orders` records all fetch requests. While `gate` is not set, each transfer pauses halfway.
    """

    def __init__(self, node: str, stores: dict[str, ImageStore]) -> None:
        self._node = node
        self._stores = stores
        self.unreachable: set[str] = set()
        self.orders: list[FetchOrder] = []
        self.streams: list[FakeStream] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self._running: dict[str, Transfer] = {}
        self._cancelled: set[str] = set()
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        self.orders.append(order)
        async with self._locks[order.sha256], aclosing(self._fetch(order)) as items:
            async for transfer in items:
                yield transfer

    async def _fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        giver = next((holder for holder in order.holders if holder not in self.unreachable), None)
        if giver is None:
            raise BlixardError(Code.UNAVAILABLE, f"none of {', '.join(order.holders)} answers")
        stored = await asyncio.to_thread(open_stored, self._stores[giver].root, order.sha256)
        arriving = await asyncio.to_thread(
            open_incoming, self._stores[self._node].root, stored.manifest
        )
        manifest, total = stored.manifest, stored.manifest.size_bytes
        try:
            for index in range(manifest.count):
                offset = index * manifest.chunk_bytes
                if not arriving.has(index):
                    arriving.put(index, os.pread(stored.fileno(), manifest.length(index), offset))
                done = offset + manifest.length(index)
                transfer = Transfer(
                    sha256=order.sha256,
                    node=self._node,
                    phase=TransferPhase.FETCHING,
                    priority=order.priority,
                    total_bytes=total,
                    done_bytes=done,
                    wire_bytes=done,
                    sources=(Source(node=giver, bytes=done),),
                )
                self._running[order.sha256] = transfer
                yield transfer
                if done * 2 >= total:
                    await self.gate.wait()
                if order.sha256 in self._cancelled:
                    self._cancelled.discard(order.sha256)
                    raise BlixardError(Code.CONFLICT, "the transfer was cancelled")
            await asyncio.to_thread(arriving.finish)
            yield replace(transfer, phase=TransferPhase.DONE)
        finally:
            self._running.pop(order.sha256, None)
            await asyncio.to_thread(arriving.close)
            stored.close()

    async def ask(self, node: str, request: Value) -> Value:
        """Answer a query for a node's image replicas, as the node context's `Ask` does."""
        if not isinstance(request, r.ListVmImageCopiesRequest):
            raise BlixardError(Code.UNAVAILABLE, f"{node} has no services")
        whole = await self.confirm(request.sha256, (node,))
        copies = (r.ImageCopy(sha256=request.sha256),) if whole else ()
        return r.ListVmImageCopiesReply(node=node, copies=copies)

    async def confirm(self, sha256: str, nodes: tuple[str, ...]) -> tuple[str, ...]:
        """Return the reachable nodes whose store has an intact replica."""
        found = [node for node in nodes if node not in self.unreachable]
        return tuple([node for node in found if await self._stores[node].is_intact(sha256)])

    def transfers(self) -> tuple[Transfer, ...]:
        return tuple(self._running.values())

    def stream(self, order: StreamOrder, listener: int) -> FakeStream:
        self.streams.append(FakeStream(order, listener))
        return self.streams[-1]

    async def cancel(self, sha256: str) -> None:
        if sha256 in self._running:
            self._cancelled.add(sha256)
            self.gate.set()


class ImageNode:
    """A node that handles only images."""

    def __init__(self, name: str, log: InProcessNode, root: Path, stores: dict[str, ImageStore]):
        self.name = name
        self._log = log
        self._stores = stores
        self.store = stores[name] = ImageStore(root)
        self.mover = StoreMover(name, stores)
        self.ports = ImageReplicaPorts(
            node=name,
            images=self.store,
            gate=make_gate(name, root, lambda: log.state, log.node.consensus.read_index),
            transfers=self.mover,
            state=lambda: log.state,
            propose=lambda body: log.propose(body, name),
            confirm=self.mover.confirm,
        )
        self.replicas = ImageReplicas(self.ports)
        self.loop: ImageLoop | None = None

    async def start(self, **labels: str) -> None:
        """Join the cluster and start the image loop."""
        await self.store.open()
        await self._log.join(int(self.name[1:]))
        me = NodeRecord(name=self.name, memory_mib=8192, labels=labels, level=c.FEATURE_LEVEL)
        assert (await self._log.propose(c.PutNode(node=me), self.name)).code is None
        consensus = self._log.node.consensus
        self.loop = ImageLoop(
            self.ports,
            self.replicas,
            consensus.watch,
            sweep=ImportTracker(self.store, self.ports.gate).sweep,
            on_failure=self._log.defects.append,
        )
        self.loop.start()

    async def stop(self) -> None:
        if self.loop is not None:
            await self.loop.close()


@asynccontextmanager
async def image_nodes(first: InProcessNode, *names: str) -> AsyncIterator[dict[str, ImageNode]]:
    """Add image nodes next to the complete node n1. All nodes can fetch from each other."""
    stores = {"n1": first.images}
    first.peers.mover = mover = StoreMover("n1", stores)
    first.peers.answer = mover.ask
    made = {name: ImageNode(name, first, first.root / f"images-{name}", stores) for name in names}
    async with AsyncExitStack() as stack:
        for node in made.values():
            stack.push_async_callback(node.stop)
            await node.start()
        yield made
