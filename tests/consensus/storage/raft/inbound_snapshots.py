"""A sample snapshot from a leader, and helpers that receive it."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.msgpack import encode

from blixard.consensus.core.messages import ConfState, Snapshot, SnapshotMeta
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.consensus.storage.raft.store import RaftStore

META = SnapshotMeta(50, 4, ConfState(voters=(1, 2), learners=(9,)))
DATA = [bytes([number]) * 1000 for number in range(40)]


def offer_of(sent: SnapshotFile) -> SnapshotOffer:
    return SnapshotOffer(meta=sent.meta, ref=sent.ref)


def snapshot_of(sent: SnapshotFile) -> Snapshot:
    return Snapshot(sent.meta, encode(sent.ref))


def pieces(sent: SnapshotFile, size: int = 3000, start: int = 0) -> Iterator[tuple[int, bytes]]:
    content = sent.path.read_bytes()
    for offset in range(start, len(content), size):
        yield offset, content[offset : offset + size]


def fully_received(store: RaftStore, sent: SnapshotFile) -> None:
    receiver = store.receive(offer_of(sent))
    for offset, piece in pieces(sent, start=receiver.offset):
        receiver.write(offset, piece)
    receiver.finish()
