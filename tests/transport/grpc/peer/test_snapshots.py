"""Snapshots from member to member, into the files of a real store."""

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
from tests.transport.grpc.peer.harness import PATIENCE, Engine, Net

PIECES = 40
PIECE = 500_000


class Incoming:
    """An Inbound on the receiver of a store, which tells the engine how far it is."""

    def __init__(self, engine: Engine, receiver: SnapshotReceiver) -> None:
        self._engine = engine
        self._receiver = receiver
        self.begun_at = receiver.offset
        self.whole: SnapshotFile | None = None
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
        self.whole = await in_thread(self._receiver.finish)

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
    made = Incoming(engine, SnapshotReceiver(folder / "incoming", offer_of(sent)))
    engine.inbound = made
    return made


async def test_a_snapshot_arrives_whole(tmp_path: Path, snapshot: SnapshotFile) -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        there = incoming(two.engine, tmp_path, snapshot)
        await one.wire.send_snapshot(2, message(snapshot), snapshot)
        assert there.whole is not None
        assert there.whole.ref == snapshot.ref
        ((sender, said, offer),) = two.engine.offers
        assert (sender, said, offer.ref) == (1, message(snapshot), snapshot.ref)
        await two.engine.until(lambda: there.closed)


async def test_it_goes_on_where_a_dead_member_left_off(
    tmp_path: Path, snapshot: SnapshotFile
) -> None:
    net = Net()
    async with net.node(1) as one:
        async with net.node(2) as two:
            there = incoming(two.engine, tmp_path, snapshot)
            there.gate = lambda: asyncio.Event() if there.offset > 10 * PIECE else None
            task = start_task(one.wire.send_snapshot(2, message(snapshot), snapshot))
            await two.engine.until(lambda: there.offset > 10 * PIECE)
        with pytest.raises(BlixardError) as caught:
            await task
        assert caught.value.code is Code.UNAVAILABLE
        await two.engine.until(lambda: there.closed)
        async with net.node(2) as two:
            again = incoming(two.engine, tmp_path, snapshot)
            assert again.begun_at > 10 * PIECE
            await one.wire.send_snapshot(2, message(snapshot), snapshot)
            assert again.whole is not None


async def test_a_slow_disk_holds_up_the_sender(tmp_path: Path, snapshot: SnapshotFile) -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        there = incoming(two.engine, tmp_path, snapshot)
        go, read = asyncio.Event(), 0
        there.gate = lambda: go

        class Counted(SnapshotFile):
            def read_raw(self, offset: int = 0):  # type: ignore[no-untyped-def]
                nonlocal read
                for piece in super().read_raw(offset):
                    read += len(piece)
                    yield piece

        counted = Counted(snapshot.path, snapshot.meta, snapshot.ref, snapshot.data_offset)
        task = start_task(one.wire.send_snapshot(2, message(snapshot), counted))
        last = -1
        while last != read or not read:
            last = read
            for _ in range(20):
                await asyncio.sleep(0.01)
        assert read <= 12_000_000 < snapshot.ref.size
        go.set()
        async with asyncio.timeout(PATIENCE):
            await task


async def test_a_member_that_takes_another_one_says_so(snapshot: SnapshotFile) -> None:
    net = Net()
    async with net.node(1) as one, net.node(2):
        with pytest.raises(BlixardError, match="another one comes in") as caught:
            await one.wire.send_snapshot(2, message(snapshot), snapshot)
        assert caught.value.retry_after == 1.0
