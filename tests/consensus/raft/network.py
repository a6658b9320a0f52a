"""An in-process network that drops, delays, duplicates and reorders messages."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field

from msgspec.msgpack import decode

from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import Inbox, LogPosition
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, SnapshotRef
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code


@dataclass
class Wires:
    """Network state that all members share.

    `cut` holds the (from, to) pairs that are partitioned. ``lossy`` is the probability that a batch
    of messages is dropped, delayed or duplicated.
    """

    rng: random.Random = field(default_factory=lambda: random.Random(1))
    inboxes: dict[int, Inbox] = field(default_factory=dict)
    cut: set[tuple[int, int]] = field(default_factory=set)
    lossy: float = 0.0
    drop_proposal_responses: bool = False
    """Proposals reach the leader, but its responses are lost."""
    snapshots: int = 0
    during_snapshot: Callable[[], Awaitable[None]] | None = None
    """Called while a snapshot is being transferred."""

    def isolate(self, node: int) -> None:
        """Partition a member from all others, in both directions."""
        others = set(self.inboxes) - {node}
        self.cut |= {(node, other) for other in others} | {(other, node) for other in others}

    def heal(self) -> None:
        """Remove all partitions."""
        self.cut.clear()

    def reachable(self, sender: int, to: int) -> bool:
        return to in self.inboxes and (sender, to) not in self.cut


class Wire:
    """`Network` for one member."""

    def __init__(self, wires: Wires, node: int) -> None:
        self._wires, self._node = wires, node

    def send(self, to: int, messages: Sequence[Message]) -> None:
        wires, loop = self._wires, asyncio.get_running_loop()
        if wires.lossy and wires.rng.random() < wires.lossy:
            for _ in range(wires.rng.choice((0, 1, 2))):
                loop.call_later(wires.rng.random() / 20, self._arrive, to, messages)
        else:
            loop.call_soon(self._arrive, to, messages)

    def _arrive(self, to: int, messages: Sequence[Message]) -> None:
        if self._wires.reachable(self._node, to):
            self._wires.inboxes[to].receive(self._node, messages)
        elif self._node in self._wires.inboxes:
            self._wires.inboxes[self._node].report_unreachable(to)

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        assert message.snapshot is not None
        assert decode(message.snapshot.data, type=SnapshotRef) == snapshot.ref
        self._check(to)
        offer = SnapshotOffer(meta=snapshot.meta, ref=snapshot.ref)
        inbound = await self._wires.inboxes[to].open_snapshot(self._node, message, offer)
        try:
            for piece in snapshot.read_raw(inbound.offset):
                self._check(to)
                await inbound.write(inbound.offset, piece)
            if self._wires.during_snapshot is not None:
                await self._wires.during_snapshot()
            await inbound.finish()
        finally:
            await inbound.close()
        self._wires.snapshots += 1

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        self._check(to)
        position = await self._wires.inboxes[to].append_forwarded(payloads)
        if self._wires.drop_proposal_responses:
            raise BlixardError(Code.UNAVAILABLE, "the response was lost")
        return position

    async def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        self._check(to)
        async with aclosing(self._wires.inboxes[to].stream_updates(self._node, after)) as frames:
            async for frame in frames:
                self._check(to)
                yield frame

    async def read_index(self, to: int) -> int:
        self._check(to)
        return await self._wires.inboxes[to].read_index()

    def _check(self, to: int) -> None:
        if not self._wires.reachable(self._node, to):
            raise BlixardError(Code.UNAVAILABLE, f"{to} cannot be reached", retry_after=0.1)
