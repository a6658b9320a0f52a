"""The store on a failing or full disk."""

from __future__ import annotations

import errno
import os
import subprocess
import tracemalloc
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from blixard.consensus.core.messages import Entry, HardState, SnapshotMeta
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, read_snapshot
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.model import IDENTITY, OPTIONS, VOTERS
from tests.consensus.storage.raft.samples import FULL, all_entries, entries, failing, put, reopened


@pytest.mark.parametrize("number", FULL)
@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_save_on_a_full_disk_changes_nothing_and_can_be_retried(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    state = put(store, entries(1, 3), commit=1)
    failing(monkeypatch, step, number)
    new = (HardState(2, 3, 1), entries(2, 5, term=2))
    with pytest.raises(BlixardError) as caught:
        store.save(*new, must_sync=True)
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.retry_after is not None
    assert str(root) in str(caught.value)
    assert (store.initial_state()[0], all_entries(store)) == (state, entries(1, 3))
    store.save(*new, must_sync=True)
    store = reopened(store, root)
    assert store.initial_state()[0] == new[0]
    assert all_entries(store) == [*entries(1, 1), *new[1]]
    store.close()


def test_vote_on_a_full_disk_is_not_recorded(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.save(HardState(3, 0, 0), (), must_sync=True)
    failing(monkeypatch, "fdatasync", errno.ENOSPC)
    with pytest.raises(BlixardError):
        store.save(HardState(3, 2, 0), (), must_sync=True)
    store = reopened(store, root)
    assert store.initial_state()[0] == HardState(3, 0, 0)
    store.save(HardState(3, 1, 0), (), must_sync=True)
    store.close()


def test_unsynced_commit_index_may_be_lost_with_a_failed_save(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failed sync can also drop the preceding commit index. The log stays valid, even when a new
    segment repeats the commit index from memory.
    """
    put(store, entries(1, 6), commit=2)
    store.save(HardState(1, 1, 4), (), must_sync=False)
    failing(monkeypatch, "fdatasync", errno.ENOSPC)
    with pytest.raises(BlixardError):
        store.save(None, entries(7, 7), must_sync=True)
    put(store, entries(7, 20, size=100), commit=4)
    put(store, entries(21, 22), commit=4)
    assert len(list((root / "entries").glob("*.log"))) == 2
    store = reopened(store, root)
    assert store.initial_state()[0] == HardState(1, 1, 4)
    assert [entry.index for entry in all_entries(store)] == list(range(1, 23))
    store.close()


def full_segment_with_an_unsynced_end(store: RaftStore) -> list[Entry]:
    """Fill the segment so that the next write starts a new segment. Return the entries."""
    kept = [Entry(1, 1, data=bytes(900))]
    put(store, kept)
    store.save(HardState(1, 1, 1), (), must_sync=False)
    assert store._log._log.last_segment.size >= OPTIONS.segment_bytes
    return kept


@pytest.mark.parametrize("step", ["fdatasync", "write", "fsync", "replace"])
def test_a_new_segment_without_space_leaves_the_log_as_it_was(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    kept = full_segment_with_an_unsynced_end(store)
    last = len(kept)
    failing(monkeypatch, step, errno.ENOSPC)
    with pytest.raises(BlixardError) as caught:
        put(store, entries(last + 1, last + 1), commit=last)
    assert caught.value.code is Code.UNAVAILABLE
    assert not list((root / "entries").glob("*.tmp"))
    assert all_entries(store) == kept
    store = reopened(store, root)
    assert all_entries(store) == kept
    put(store, entries(last + 1, last + 1), commit=last)
    put(store, entries(last + 2, last + 9), commit=last)
    store = reopened(store, root)
    assert store.last_index() == last + 9
    assert store.initial_state()[0] == HardState(1, 1, last)
    store.close()


@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_other_write_errors_are_fatal_and_not_retried(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    put(store, entries(1, 3))
    calls: list[Any] = []

    def fail(*arguments: Any) -> None:
        calls.append(arguments)
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, step, fail)
    with pytest.raises(StorageError, match="Input/output error"):
        store.save(HardState(1, 1, 2), entries(4, 4), must_sync=True)
    assert len(calls) == 1


@pytest.mark.parametrize(
    ("step", "number"), [("open", errno.EMFILE), ("open", errno.EIO), ("pread", errno.EIO)]
)
def test_read_error_is_fatal(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    """Callers of `LogStorage` do not handle OSError."""
    put(store, entries(1, 20, size=100))
    failing(monkeypatch, step, number)
    with pytest.raises(StorageError, match="failed to read entries"):
        store.entries(1, 3, NO_LIMIT)
    assert list(store.entries(1, 3, NO_LIMIT)) == entries(1, 2, size=100)


def test_failed_sync_of_a_full_segment_is_fatal(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = full_segment_with_an_unsynced_end(store)
    failed = failing(monkeypatch, "fdatasync", errno.EIO)
    with pytest.raises(StorageError):
        store.save(None, entries(len(kept) + 1, len(kept) + 1), must_sync=True)
    assert failed == ["fdatasync"]
    assert len(list((root / "entries").glob("*.log"))) == 1, "the sync of the old segment failed"


def test_failed_sync_after_truncating_a_torn_write_is_fatal(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 3))
    store.close()
    (segment,) = (root / "entries").iterdir()
    os.truncate(segment, segment.stat().st_size - 1)
    # The first sync at startup covers data that the previous process may have left unsynced.
    calls = iter((1, 2))
    failing(monkeypatch, "fsync", errno.EIO, where=lambda _: next(calls) == 2)
    with pytest.raises(StorageError, match="failed to sync"):
        RaftStore.open(root, options=OPTIONS)


@pytest.mark.parametrize("number", FULL)
@pytest.mark.parametrize("step", ["open", "write", "fsync", "replace"])
def test_snapshot_on_a_full_disk_keeps_the_existing_snapshots(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    put(store, entries(1, 9), commit=9)
    store.save_snapshot(SnapshotMeta(3, 1, VOTERS), [b"three"])
    failing(monkeypatch, step, number)
    with pytest.raises(BlixardError) as caught:
        store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"five"])
    assert caught.value.code is Code.UNAVAILABLE
    assert sorted(path.name.lstrip("0") for path in (root / "states").iterdir()) == [
        ".snapshot",
        "3.snapshot",
    ]
    assert store.snapshot().meta.index == 3


@pytest.mark.parametrize("call", [1, 2])
def test_failed_sync_of_a_snapshot_is_fatal(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch, call: int
) -> None:
    """The sync of either the file or its directory fails."""
    put(store, entries(1, 9), commit=9)
    calls = iter(range(1, 9))
    failing(monkeypatch, "fsync", errno.EIO, where=lambda *_: next(calls) == call)
    with pytest.raises(StorageError, match="failed to sync"):
        store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"five"])


def test_a_state_that_cannot_be_encoded_leaves_no_file(store: RaftStore, root: Path) -> None:
    put(store, entries(1, 9), commit=9)

    def chunks() -> Iterator[bytes]:
        yield b"half"
        raise KeyError("a defect")

    with pytest.raises(KeyError):
        store.save_snapshot(SnapshotMeta(5, 1, VOTERS), chunks())
    assert [path.name for path in (root / "states").iterdir()] == ["0" * 20 + ".snapshot"]


def test_large_snapshot_is_synced_incrementally(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One large sync would delay the log's syncs. Memory use also stays bounded."""
    put(store, entries(1, 9), commit=9)
    steps: list[int] = []
    real_write, real_sync = os.write, os.fdatasync

    def write(fd: int, data: bytes) -> int:
        steps.append(real_write(fd, data))
        return steps[-1]

    def fdatasync(fd: int) -> None:
        steps.append(0)
        real_sync(fd)

    monkeypatch.setattr(os, "write", write)
    monkeypatch.setattr(os, "fdatasync", fdatasync)
    mebibyte = 1024 * 1024
    tracemalloc.start()
    saved = store.save_snapshot(SnapshotMeta(5, 1, VOTERS), (bytes(mebibyte) for _ in range(30)))
    assert isinstance(read_snapshot(saved.path), SnapshotFile)
    assert tracemalloc.get_traced_memory()[1] < 6 * mebibyte
    tracemalloc.stop()
    between, sizes = 0, []
    for step in steps:
        between = between + step if step else 0
        sizes.append(between)
    assert max(sizes) <= 5 * mebibyte
    assert sum(map(len, saved.read_data())) == 30 * mebibyte


def test_failed_sync_after_deleting_a_segment_is_fatal(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 20, size=100))
    put(store, entries(21, 24), commit=24)
    for index in (23, 24):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    failing(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(StorageError):
        store.compact(24)


def test_a_segment_that_cannot_be_deleted_only_makes_the_log_longer(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 20, size=100))
    put(store, entries(21, 24), commit=24)
    for index in (23, 24):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    failing(monkeypatch, "unlink", errno.EROFS)
    with pytest.raises(BlixardError) as caught:
        store.compact(24)
    assert caught.value.code is Code.UNAVAILABLE
    assert len(list((root / "entries").iterdir())) == 2
    store.compact(24)
    assert len(list((root / "entries").iterdir())) == 1
    assert all_entries(store) == entries(24, 24)


def test_store_recovers_from_a_full_file_system(tmp_path: Path) -> None:
    """On a full tmpfs, writes are rejected, compaction succeeds, and writes then resume."""
    mount = tmp_path / "small"
    mount.mkdir()
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", str(mount)], check=False
    ).returncode:
        pytest.skip("mounting a tmpfs is not permitted")
    try:
        create_for_join(mount / "raft", IDENTITY)
        store = RaftStore.open(mount / "raft", options=OPTIONS)
        saved = 0
        with pytest.raises(BlixardError) as caught:
            while saved < 2000:
                put(store, entries(saved + 1, saved + 1, size=1500), commit=saved)
                saved += 1
                if saved in (20, 40):
                    store.save_snapshot(SnapshotMeta(saved - 5, 1, VOTERS), [b"state"])
        assert caught.value.code is Code.UNAVAILABLE
        assert store.last_index() == saved
        with pytest.raises(BlixardError, match="no space"):
            store.save_snapshot(SnapshotMeta(saved - 1, 1, VOTERS), [bytes(400_000)])
        store.compact(saved - 5)
        assert store.first_index() == 16
        put(store, entries(saved + 1, saved + 1, size=1500), commit=saved)
        store = reopened(store, mount / "raft")
        assert (
            all_entries(store)[-(saved - 14) :]
            == entries(16, saved + 1, size=1500)[-(saved - 14) :]
        )
        store.close()
    finally:
        subprocess.run(["umount", str(mount)], check=True)


@pytest.mark.parametrize("failures", [1, 2])
def test_an_agent_keeps_its_unsynced_entries_when_the_disk_fills(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch, failures: int
) -> None:
    """The log itself retries a write once, if that write included preallocated space."""
    for index in range(1, 41):
        batch = (HardState(1, 0, index), entries(index, index))
        with monkeypatch.context() as patches, suppress(BlixardError):
            failing(patches, "write", errno.ENOSPC, times=failures if index % 7 == 0 else 0)
            store.save_committed(*batch)
        if store.last_index() < index:
            store.save_committed(*batch)
    assert all_entries(store) == entries(1, 40)
    store = reopened(store, root)
    assert all_entries(store) == entries(1, 40)
    store.close()


@pytest.mark.parametrize("size", [10, 1200], ids=["same segment", "new segment"])
def test_an_agent_stops_if_a_failed_sync_may_have_dropped_its_entries(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    store.save_committed(HardState(1, 0, 1), entries(1, 1, size=size))
    failing(monkeypatch, "fdatasync", errno.ENOSPC)
    with pytest.raises(StorageError, match="disk filled up"):
        store.save(None, entries(2, 2), must_sync=True)
    store = reopened(store, root)
    put(store, entries(1, 2), commit=2)
    assert all_entries(store) == entries(1, 2)
    store.close()
