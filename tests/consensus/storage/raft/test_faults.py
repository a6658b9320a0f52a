"""The store on a disk that fails or is full."""

from __future__ import annotations

import errno
import os
import subprocess
import tracemalloc
from collections.abc import Iterator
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
from tests.consensus.storage.raft.samples import FULL, entries, everything, failing, put, reopened


@pytest.mark.parametrize("number", FULL)
@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_without_space_nothing_is_saved_and_the_same_call_can_be_made_again(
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
    assert (store.initial_state()[0], everything(store)) == (state, entries(1, 3))
    store.save(*new, must_sync=True)
    store = reopened(store, root)
    assert store.initial_state()[0] == new[0]
    assert everything(store) == [*entries(1, 1), *new[1]]
    store.close()


def test_without_space_a_vote_is_as_if_not_cast(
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


def test_what_was_not_synced_may_go_with_what_found_no_space(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A sync that fails may drop the commit index before it as well. The log is whole, also
    where a new segment repeats the commit index that memory still has."""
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
    assert [entry.index for entry in everything(store)] == list(range(1, 23))
    store.close()


def full_segment_with_an_unsynced_end(store: RaftStore) -> list[Entry]:
    """Leave the segment so that the next write begins another one; returns the entries."""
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
    assert everything(store) == kept
    store = reopened(store, root)
    assert everything(store) == kept
    put(store, entries(last + 1, last + 1), commit=last)
    put(store, entries(last + 2, last + 9), commit=last)
    store = reopened(store, root)
    assert store.last_index() == last + 9
    assert store.initial_state()[0] == HardState(1, 1, last)
    store.close()


@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_any_other_failure_ends_the_process_and_is_not_tried_again(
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
def test_entries_that_cannot_be_read_end_the_process(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    """Whoever asks knows of no OSError: it is an answer of a `LogStorage`."""
    put(store, entries(1, 20, size=100))
    failing(monkeypatch, step, number)
    with pytest.raises(StorageError, match="entries could not be read"):
        store.entries(1, 3, NO_LIMIT)
    assert list(store.entries(1, 3, NO_LIMIT)) == entries(1, 2, size=100)


def test_a_failed_sync_of_a_full_segment_ends_the_process(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = full_segment_with_an_unsynced_end(store)
    failed = failing(monkeypatch, "fdatasync", errno.EIO)
    with pytest.raises(StorageError):
        store.save(None, entries(len(kept) + 1, len(kept) + 1), must_sync=True)
    assert failed == ["fdatasync"]
    assert len(list((root / "entries").glob("*.log"))) == 1, "it was the old segment's"


def test_a_torn_write_whose_cut_cannot_be_synced_ends_the_process(
    store: RaftStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 3))
    store.close()
    (segment,) = (root / "entries").iterdir()
    os.truncate(segment, segment.stat().st_size - 1)
    # The first sync of a start is of what the process before may have left unsynced.
    calls = iter((1, 2))
    failing(monkeypatch, "fsync", errno.EIO, where=lambda _: next(calls) == 2)
    with pytest.raises(StorageError, match="could not be synced"):
        RaftStore.open(root, options=OPTIONS)


@pytest.mark.parametrize("number", FULL)
@pytest.mark.parametrize("step", ["open", "write", "fsync", "replace"])
def test_a_snapshot_without_space_leaves_what_was_there(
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
def test_a_failed_sync_of_a_snapshot_ends_the_process(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch, call: int
) -> None:
    """Of the file, or of its name."""
    put(store, entries(1, 9), commit=9)
    calls = iter(range(1, 9))
    failing(monkeypatch, "fsync", errno.EIO, where=lambda *_: next(calls) == call)
    with pytest.raises(StorageError, match="could not be synced"):
        store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"five"])


def test_a_state_that_cannot_be_encoded_leaves_no_file(store: RaftStore, root: Path) -> None:
    put(store, entries(1, 9), commit=9)

    def chunks() -> Iterator[bytes]:
        yield b"half"
        raise KeyError("a defect")

    with pytest.raises(KeyError):
        store.save_snapshot(SnapshotMeta(5, 1, VOTERS), chunks())
    assert [path.name for path in (root / "states").iterdir()] == ["0" * 20 + ".snapshot"]


def test_a_large_snapshot_goes_to_the_disk_in_steps(
    store: RaftStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One sync of all of it would hold up the log's syncs; and no more is held than a chunk."""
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


def test_a_deleted_segment_that_cannot_be_synced_ends_the_process(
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
    assert everything(store) == entries(24, 24)


def test_a_full_disk_as_it_is(tmp_path: Path) -> None:
    """On a real file system: refused, compacted although it is full, and gone on with."""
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
            everything(store)[-(saved - 14) :] == entries(16, saved + 1, size=1500)[-(saved - 14) :]
        )
        store.close()
    finally:
        subprocess.run(["umount", str(mount)], check=True)
