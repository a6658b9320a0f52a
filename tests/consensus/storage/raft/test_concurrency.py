"""Reads that run concurrently with writes, and concurrent snapshots."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.msgpack import encode

from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import HardState, Snapshot, SnapshotMeta
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.runs import RunLengthMap
from blixard.consensus.storage.raft.snapshot_file import write_snapshot
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.model import VOTERS
from tests.consensus.storage.raft.samples import all_entries, entries, put


def test_concurrent_reads_see_only_complete_saves(root: Path) -> None:
    """The event loop reads while the executor writes, and must always see a saved state."""
    store = RaftStore.open(root, options=StoreOptions(segment_bytes=4000, tail_bytes=500))
    put(store, entries(1, 20), commit=10)
    stop = threading.Event()
    failures: list[str] = []
    reads = [0, 0]

    def read(reader: int) -> None:
        while not stop.is_set() and not failures:
            try:
                first, last = store.first_index(), store.last_index()
                found = store.entries(11, 16, NO_LIMIT)
                terms = {entry.term for entry in found}
            except Exception as error:
                failures.append(repr(error))
                return
            right = [entry.index for entry in found] == list(range(11, 16)) and len(terms) == 1
            if not right or (first, last) != (1, 20):
                failures.append(f"{first} to {last}: {found}")
            reads[reader] += 1

    readers = [threading.Thread(target=read, args=(number,)) for number in range(2)]
    for reader in readers:
        reader.start()
    for term in range(2, 60):
        put(store, entries(11, 20, term=term), commit=10)
    while not all(reads) and not failures:
        time.sleep(0)
    stop.set()
    for reader in readers:
        reader.join()
    assert failures == []
    assert all_entries(store)[10:] == entries(11, 20, term=59)
    store.close()


def test_log_bounds_are_not_read_during_a_compaction(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 20), commit=20)
    for index in (11, 12):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    seen: list[tuple[int, int]] = []
    readers: list[threading.Thread] = []
    real = RunLengthMap.drop_before

    def drop_before(self: RunLengthMap[int], index: int) -> None:
        real(self, index)
        ends = (store.last_index, store.first_index)
        for number, end in enumerate(ends):
            reader = threading.Thread(target=lambda n=number, end=end: seen.append((n, end())))
            readers.append(reader)
            reader.start()
            # The reader must block until the compaction finishes, so the join times out.
            reader.join(0.05)

    monkeypatch.setattr(RunLengthMap, "drop_before", drop_before)
    store.compact(12)
    for reader in readers:
        reader.join()
    assert set(seen) == {(0, 20), (1, 12)}


def test_read_of_a_concurrently_deleted_segment_raises_compacted(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for last in range(3, 31, 3):
        put(store, entries(last - 2, last, size=300), commit=last)
    for index in (15, 24):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    (oldest, *_) = sorted((root / "entries").iterdir())
    real = os.open

    def compact_first(path: Path, *args: int) -> int:
        if path == oldest:
            store.compact(24)
        return real(path, *args)

    monkeypatch.setattr(os, "open", compact_first)
    with pytest.raises(Compacted):
        store.entries(1, 3, NO_LIMIT)
    assert not oldest.exists()


def received_from_leader(store: RaftStore, directory: Path) -> Snapshot:
    """Receive a newer snapshot without installing it."""
    newer = write_snapshot(directory / "leader", SnapshotMeta(50, 4, VOTERS), [b"fifty"])
    receiver = store.receive(SnapshotOffer(meta=newer.meta, ref=newer.ref))
    receiver.write(0, newer.path.read_bytes())
    receiver.finish()
    return Snapshot(newer.meta, encode(newer.ref))


def test_snapshot_install_does_not_interleave_with_publishing_a_snapshot(
    store: RaftStore, root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the older snapshot would be treated as the newest."""
    put(store, entries(1, 20), commit=9)
    newer = received_from_leader(store, tmp_path)
    installing = threading.Thread(
        target=lambda: store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=newer)
    )
    real = os.replace

    def replace(source: Path, target: Path) -> None:
        if Path(target).name == f"{9:020d}.snapshot":
            installing.start()
            # The installation must block until publishing finishes, so the join times out.
            installing.join(0.05)
        real(source, target)

    monkeypatch.setattr(os, "replace", replace)
    store.save_snapshot(SnapshotMeta(9, 1, VOTERS), [b"nine"])
    installing.join()
    assert store.snapshot() == newer
    assert [path.name for path in (root / "states").iterdir()] == [f"{50:020d}.snapshot"]


def test_snapshot_overtaken_while_being_written_is_dropped(
    store: RaftStore, root: Path, tmp_path: Path
) -> None:
    put(store, entries(1, 20), commit=9)
    newer: list[Snapshot] = []

    def chunks() -> Iterator[bytes]:
        yield b"nine"
        newer.append(received_from_leader(store, tmp_path))
        store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=newer[0])

    with pytest.raises(Compacted):
        store.save_snapshot(SnapshotMeta(9, 1, VOTERS), chunks())
    assert [path.name for path in (root / "states").iterdir()] == [f"{50:020d}.snapshot"]
    assert [store.snapshot()] == newer
