"""The store's interface to the driver and the core."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from blixard.consensus.core.errors import Compacted, SnapshotUnavailable, Unavailable
from blixard.consensus.core.messages import ConfState, Entry, HardState, SnapshotMeta
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES, NO_LIMIT, LogStorage
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.record import SEGMENT_START_BYTES
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.model import OPTIONS, VOTERS
from tests.consensus.storage.raft.samples import all_entries, entries, put, reopened
from tests.support.raft.log_storage import MemoryStorage


def log_files(root: Path) -> list[Path]:
    return sorted((root / "entries").glob("*.log"))


def test_a_new_store_is_an_empty_log_storage(store: RaftStore) -> None:
    storage: LogStorage = store
    assert storage.initial_state() == (HardState(), ConfState())
    assert (storage.first_index(), storage.last_index(), storage.term(0)) == (1, 0, 0)
    assert storage.entries(1, 1, NO_LIMIT) == []
    with pytest.raises(SnapshotUnavailable):
        storage.snapshot()
    assert store.newest_snapshot is None


def test_saved_state_survives_reopening(store: RaftStore, root: Path) -> None:
    state = put(store, entries(1, 5), commit=3)
    store = reopened(store, root)
    assert store.initial_state() == (state, ConfState())
    assert all_entries(store) == entries(1, 5)
    state = HardState(4, 2, 3)
    store.save(state, (), must_sync=True)
    store = reopened(store, root)
    assert store.initial_state() == (state, ConfState())
    store.close()


def test_conflicting_suffix_is_replaced_by_appending(store: RaftStore, root: Path) -> None:
    put(store, entries(1, 9, size=200), commit=2)
    old = {path: path.read_bytes() for path in log_files(root)}
    assert len(old) == 1
    put(store, entries(4, 5, term=2), commit=2)
    for path, content in old.items():
        assert path.read_bytes().startswith(content), "nothing is cut off or overwritten"
    for found in (store, reopened(store, root)):
        assert all_entries(found) == [*entries(1, 3, size=200), *entries(4, 5, term=2)]
        assert [found.term(index) for index in range(6)] == [0, 1, 1, 1, 2, 2]
        with pytest.raises(Unavailable):
            found.term(6)
    found.close()


def test_a_log_behaves_as_the_memory_storage_of_the_core(store: RaftStore) -> None:
    memory = MemoryStorage()
    for batch in (entries(1, 30), entries(12, 14, term=2), entries(15, 60, term=3, size=99)):
        put(store, batch)
        memory.append(batch)
    for lo in range(1, 61, 7):
        for hi in range(lo, 62, 5):
            for limit in (0, 1, 60, 500, 3000, NO_LIMIT):
                assert list(store.entries(lo, hi, limit)) == list(memory.entries(lo, hi, limit))
    assert [store.term(i) for i in range(61)] == [memory.term(i) for i in range(61)]
    for storage in (store, memory):
        with pytest.raises(Unavailable):
            storage.entries(50, 62, NO_LIMIT)
        with pytest.raises(Compacted):
            storage.entries(0, 5, NO_LIMIT)


def test_old_entries_are_read_from_disk_once_and_the_end_of_the_log_never(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = 100 + ENTRY_OVERHEAD_BYTES
    options = StoreOptions(segment_bytes=2000, tail_bytes=10 * size, recent_bytes=5 * size)
    store = RaftStore.open(root, options=options)
    data = [Entry(1, index, data=b"%100d" % index) for index in range(1, 51)]
    for entry in data:
        put(store, [entry])
    reads: list[int] = []
    real = os.pread

    def pread(fd: int, length: int, offset: int) -> bytes:
        reads.append(length)
        return real(fd, length, offset)

    monkeypatch.setattr(os, "pread", pread)
    assert store.entries(41, 51, NO_LIMIT) == data[40:]
    assert reads == []
    assert store.entries(3, 8, NO_LIMIT) == data[2:7]
    assert len(reads) == 1
    assert store.entries(3, 8, NO_LIMIT) == data[2:7]
    assert len(reads) == 1
    assert store.entries(1, 51, NO_LIMIT) == data
    assert len(reads) > 1, "the cache is bounded"
    put(store, [Entry(2, 5, data=b"another")])
    assert store.entries(3, 6, NO_LIMIT) == [*data[2:4], Entry(2, 5, data=b"another")]
    store.close()


def test_entries_covered_by_a_snapshot_are_skipped(store: RaftStore) -> None:
    put(store, entries(1, 10), commit=8)
    store.save_snapshot(SnapshotMeta(6, 1, VOTERS), [b"six"])
    store.save_snapshot(SnapshotMeta(7, 1, VOTERS), [b"seven"])
    store.compact(6)
    put(store, entries(4, 11), commit=8)
    assert all_entries(store) == entries(7, 11)


def test_commit_index_only_is_written_without_a_sync(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 3))
    synced: list[int] = []
    monkeypatch.setattr(os, "fdatasync", synced.append)
    store.save(HardState(1, 1, 2), (), must_sync=False)
    assert synced == []
    # Votes and entries are always synced, regardless of `must_sync`.
    store.save(HardState(2, 3, 2), (), must_sync=False)
    store.save(None, entries(4, 4, term=2), must_sync=False)
    assert len(synced) == 2
    monkeypatch.undo()
    store = reopened(store, root)
    assert store.initial_state()[0] == HardState(2, 3, 2)
    store.close()


def test_saving_nothing_new_writes_nothing(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = put(store, entries(1, 3))
    monkeypatch.setattr(os, "write", None)
    store.save(state, (), must_sync=True)
    store.save(None, (), must_sync=False)


@pytest.mark.parametrize(
    ("state", "new", "message"),
    [
        (HardState(1, 1, 4), [], "the term decreases from 2 to 1"),
        (HardState(2, 3, 4), [], "the vote in term 2 changes from 1 to 3"),
        (HardState(2, 0, 4), [], "the vote in term 2 changes from 1 to 0"),
        (HardState(2, 1, 3), [], "the commit index decreases from 4 to 3"),
        (HardState(2, 1, 9), [], "commit index 9 is past the last entry, 8"),
        (None, entries(10, 11, term=2), "entry 10 would leave a gap after 8"),
        (None, entries(4, 8, term=2), "entry 4 of term 2 would replace a committed entry"),
        (None, entries(1, 3), "entries after 3 are committed and would be truncated"),
        (None, [*entries(9, 9, term=3), *entries(10, 10, term=2)], "starting at 9 decrease"),
        (None, [*entries(9, 9, term=2), *entries(11, 11, term=2)], "are not consecutive"),
    ],
)
def test_invalid_writes_are_rejected_and_not_written(
    store: RaftStore, root: Path, state: HardState | None, new: list[Entry], message: str
) -> None:
    put(store, entries(1, 8), commit=4)
    before = put(store, entries(7, 8, term=2), commit=4)
    kept = all_entries(store)
    content = log_files(root)[-1].read_bytes()
    with pytest.raises(ValueError, match=message):
        store.save(state, new, must_sync=True)
    assert log_files(root)[-1].read_bytes() == content
    assert (store.initial_state()[0], all_entries(store)) == (before, kept)


def test_snapshot_sets_the_configuration_and_keeps_the_log(store: RaftStore, root: Path) -> None:
    put(store, entries(1, 20), commit=15)
    joint = ConfState(voters=(1, 2), voters_outgoing=(1, 2, 3), learners_next=(3,), auto_leave=True)
    saved = store.save_snapshot(SnapshotMeta(12, 1, joint), [b"state", b"", b" of twelve"])
    assert store.first_index() == 1, "the log stays until it is compacted"
    for found in (store, reopened(store, root)):
        assert found.newest_snapshot is not None
        assert (found.newest_snapshot.meta, found.newest_snapshot.ref) == (saved.meta, saved.ref)
        assert b"".join(found.newest_snapshot.read_data()) == b"state of twelve"
        assert found.initial_state() == (HardState(1, 1, 15), joint)
        assert found.snapshot().meta == saved.meta
    assert all_entries(found) == entries(1, 20)
    found.close()


def test_log_is_retained_back_to_the_older_of_two_snapshots(store: RaftStore, root: Path) -> None:
    for last in range(3, 31, 3):
        put(store, entries(last - 2, last, size=300), commit=last)
    before = len(log_files(root))
    for index in (9, 15, 24):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    store.compact(24)
    assert store.first_index() == 16
    assert len(log_files(root)) < before
    assert sorted(int(path.stem) for path in (root / "states").iterdir()) == [15, 24]
    with pytest.raises(Compacted):
        store.entries(15, 17, NO_LIMIT)
    assert store.term(15) == 1
    with pytest.raises(Compacted):
        store.term(14)
    store = reopened(store, root)
    assert store.first_index() <= 16
    assert all_entries(store)[-15:] == entries(16, 30, size=300)
    store.compact(24)
    assert store.first_index() == 16
    store.compact(3)
    assert store.first_index() == 16
    store.close()


def test_hard_state_survives_compaction_of_its_segment(store: RaftStore, root: Path) -> None:
    state = HardState(7, 3, 0)
    store.save(state, (), must_sync=True)
    first = log_files(root)[0]
    for index in range(1, 40):
        store.save(None, entries(index, index, term=7), must_sync=True)
    store.save(HardState(7, 3, 39), (), must_sync=False)
    for index in (38, 39):
        store.save_snapshot(SnapshotMeta(index, 7, VOTERS), [b"state"])
    store.compact(39)
    assert not first.exists()
    store = reopened(store, root)
    assert store.initial_state()[0] == HardState(7, 3, 39)
    assert all_entries(store)[-1:] == entries(39, 39, term=7)
    store.close()


def test_truncation_across_segments_survives_their_compaction(store: RaftStore, root: Path) -> None:
    """The entries that replace everything after entry 3 are in later segments."""
    put(store, entries(1, 3), commit=3)
    put(store, entries(4, 30, size=300), commit=3)
    put(store, entries(4, 6, term=2, size=300), commit=3)
    put(store, entries(7, 8, term=2, size=900), commit=8)
    store.save_snapshot(SnapshotMeta(3, 1, VOTERS), [b"three"])
    store.save_snapshot(SnapshotMeta(4, 2, VOTERS), [b"four"])
    store.compact(4)
    assert store.first_index() == 4
    assert int(log_files(root)[0].stem) > 1
    store = reopened(store, root)
    assert store.term(store.first_index() - 1) in (1, 2)
    wanted = [*entries(4, 6, term=2, size=300), *entries(7, 8, term=2, size=900)]
    assert all_entries(store) == wanted[store.first_index() - 4 :]
    store.close()


def test_a_snapshot_that_does_not_fit_the_log_is_refused(store: RaftStore) -> None:
    put(store, entries(1, 9), commit=9)
    store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"state"])
    with pytest.raises(Compacted):
        store.save_snapshot(SnapshotMeta(4, 1, VOTERS), [b"state"])
    with pytest.raises(
        ValueError, match="entry 7 has term 1 in the log, but term 2 in the snapshot"
    ):
        store.save_snapshot(SnapshotMeta(7, 2, VOTERS), [b"state"])
    with pytest.raises(ValueError, match="past the last entry, 9"):
        store.save_snapshot(SnapshotMeta(10, 1, VOTERS), [b"state"])
    assert store.snapshot().meta.index == 5


def test_a_new_log_takes_one_small_file(store: RaftStore, root: Path) -> None:
    assert [path.stat().st_size for path in log_files(root)] == [SEGMENT_START_BYTES]
    assert OPTIONS.segment_bytes > SEGMENT_START_BYTES
