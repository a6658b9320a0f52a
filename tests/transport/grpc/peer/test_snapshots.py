"""Snapshot transfers between members, written to the files of a real store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.aiokit.blocking import in_thread
from blixard.consensus.core.messages import Message, MessageKind, Snapshot
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, write_snapshot
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotReceiver
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.inbound_snapshots import META, offer_of
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Engine, Net

PIECES = 40
PIECE = 500_000


class Incoming:
    """An InboundSnapshot backed by a real receiver, which reports its progress to the engine."""

    def __init__(self, engine: Engine, receiver: SnapshotReceiver) -> None:
        self._engine = engine
        self._receiver = receiver
        self.start_offset = receiver.offset
        self.finished: SnapshotFile | None = None
        self.gate: Callable[[], asyncio.Event | None] = lambda: None
        self.closed = False

    @property
    def offset(self) -> int:
        return self._receiver.offset

    async def write(self, offset: int, piece: bytes) -> None:
        await in_thread(lambda: self._receiver.write(offset, piece))
        self._engine.changed()
        if (gate := self.gate()) is not None:
            await gate.wait()

    async def finish(self) -> None:
        self.finished = await in_thread(self._receiver.finish)

    async def close(self) -> None:
        try:
            await in_thread(self._receiver.close)
        finally:
            self.closed = True
            self._engine.changed()


@pytest.fixture
def snapshot(tmp_path: Path) -> SnapshotFile:
    chunks = (bytes([at]) * PIECE for at in range(PIECES))
    return write_snapshot(tmp_path / "sent", META, chunks)


def message(sent: SnapshotFile) -> Message:
    return Message(MessageKind.SNAP, to=2, sender=1, term=4, snapshot=Snapshot(sent.meta))


def incoming(engine: Engine, folder: Path, sent: SnapshotFile) -> Incoming:
    inbound = Incoming(engine, SnapshotReceiver(folder / "incoming", offer_of(sent)))
    engine.inbound = inbound
    return inbound


async def test_snapshot_arrives_intact(tmp_path: Path, snapshot: SnapshotFile) -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        inbound = incoming(node2.engine, tmp_path, snapshot)
        await node1.wire.send_snapshot(2, message(snapshot), snapshot)
        assert inbound.finished is not None
        assert inbound.finished.ref == snapshot.ref
        ((sender, received, offer),) = node2.engine.offers
        assert (sender, received, offer.ref) == (1, message(snapshot), snapshot.ref)
        await node2.engine.until(lambda: inbound.closed)


async def test_transfer_resumes_after_the_receiver_restarts(
    tmp_path: Path, snapshot: SnapshotFile
) -> None:
    net = Net()
    async with net.node(1) as node1:
        async with net.node(2) as node2:
            inbound = incoming(node2.engine, tmp_path, snapshot)
            inbound.gate = lambda: asyncio.Event() if inbound.offset > 10 * PIECE else None
            task = start_task(node1.wire.send_snapshot(2, message(snapshot), snapshot))
            await node2.engine.until(lambda: inbound.offset > 10 * PIECE)
        with pytest.raises(BlixardError) as caught:
            await task
        assert caught.value.code is Code.UNAVAILABLE
        await node2.engine.until(lambda: inbound.closed)
        async with net.node(2) as node2:
            resumed = incoming(node2.engine, tmp_path, snapshot)
            assert resumed.start_offset > 10 * PIECE
            await node1.wire.send_snapshot(2, message(snapshot), snapshot)
            assert resumed.finished is not None


async def test_slow_disk_applies_backpressure_to_the_sender(
    tmp_path: Path, snapshot: SnapshotFile
) -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        inbound = incoming(node2.engine, tmp_path, snapshot)
        release, read = asyncio.Event(), 0
        inbound.gate = lambda: release

        class Counted(SnapshotFile):
            def read_raw(self, offset: int = 0):  # type: ignore[no-untyped-def]
                nonlocal read
                for piece in super().read_raw(offset):
                    read += len(piece)
                    yield piece

        counted = Counted(snapshot.path, snapshot.meta, snapshot.ref, snapshot.data_offset)
        task = start_task(node1.wire.send_snapshot(2, message(snapshot), counted))
        last = -1
        while last != read or not read:
            last = read
            for _ in range(20):
                await asyncio.sleep(0.01)
        assert read <= 12_000_000 < snapshot.ref.size
        release.set()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await task


async def test_second_concurrent_snapshot_is_rejected(snapshot: SnapshotFile) -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2):
        with pytest.raises(BlixardError, match="another snapshot is being received") as caught:
            await node1.wire.send_snapshot(2, message(snapshot), snapshot)
        assert caught.value.retry_after == 1.0
