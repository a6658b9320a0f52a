"""Unacknowledged corrupt data is repaired. Other corruption is rejected with instructions."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.consensus.core.messages import HardState, SnapshotMeta
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.record import SEGMENT_START_BYTES, encode_hard_state
from blixard.consensus.storage.raft.snapshots import SnapshotDirectory
from blixard.consensus.storage.raft.store import RaftStore
from blixard.consensus.storage.record import SEGMENT_HEADER_BYTES
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.model import IDENTITY, OPTIONS, VOTERS
from tests.consensus.storage.raft.power_loss import memory_directory
from tests.consensus.storage.raft.samples import all_entries, entries, failing, flip, put


def log_files(root: Path) -> list[Path]:
    return sorted((root / "entries").glob("*.log"))


def fill_log(root: Path) -> None:
    """Save three times in one segment. The last save holds entry 7 and a hard state."""
    store = RaftStore.open(root, options=StoreOptions())
    put(store, entries(1, 3), commit=1)
    put(store, entries(3, 6, term=2), commit=2)
    put(store, entries(7, 7, term=2), commit=5)
    store.close()


def open_error(root: Path) -> BlixardError:
    """Return the error from opening the store, and check that no file changed."""
    before = {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}
    with pytest.raises(BlixardError) as caught:
        RaftStore.open(root, options=OPTIONS)
    assert {path: path.read_bytes() for path in before} == before
    return caught.value


def test_torn_last_write_is_truncated_and_its_space_reused(root: Path) -> None:
    fill_log(root)
    path = log_files(root)[0]
    os.truncate(path, path.stat().st_size - 1)
    for _ in range(2):
        store = RaftStore.open(root, options=OPTIONS)
        # Entry 7 is intact and the hard state after it is torn. Neither was acknowledged.
        assert all_entries(store) == [*entries(1, 2), *entries(3, 7, term=2)]
        assert store.initial_state()[0] == HardState(2, 1, 2)
        store.close()
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(7, 8, term=3), commit=4)
    store.close()
    store = RaftStore.open(root, options=OPTIONS)
    assert all_entries(store)[-2:] == entries(7, 8, term=3)
    store.close()


def test_term_is_recovered_from_entries_when_the_hard_state_is_torn(root: Path) -> None:
    store = RaftStore.open(root)
    put(store, entries(1, 3), commit=1)
    store.save(HardState(5, 2, 1), entries(3, 4, term=5), must_sync=True)
    store.close()
    path = log_files(root)[0]
    os.truncate(path, path.stat().st_size - 1)
    store = RaftStore.open(root)
    assert store.initial_state()[0] == HardState(5, 0, 1)
    assert all_entries(store)[-2:] == entries(3, 4, term=5)
    store.close()


def test_corrupt_synced_data_is_reported_with_file_offset_and_remedy(root: Path) -> None:
    fill_log(root)
    path = log_files(root)[0]
    flip(path, SEGMENT_START_BYTES + 70)
    error = open_error(root)
    assert error.code is Code.INTERNAL
    text = str(error)
    assert f"{path}, offset {SEGMENT_START_BYTES}" in text
    for advice in ("replacement token", "move the directory", "join again", "backup", "new ID"):
        assert advice in text


@settings(max_examples=150)
@given(st.data())
def test_a_flipped_bit_anywhere_is_refused_or_was_in_the_last_write(data: st.DataObject) -> None:
    with memory_directory() as directory:
        root = directory / "raft"
        create_for_join(root, IDENTITY)
        fill_log(root)
        path = log_files(root)[0]
        last_write = path.stat().st_size
        store = RaftStore.open(root, options=StoreOptions())
        put(store, entries(8, 9, term=3), commit=6)
        store.close()
        offset = data.draw(st.integers(0, path.stat().st_size - 1))
        flip(path, offset)
        if offset < last_write:
            assert open_error(root).code is Code.INTERNAL
        else:
            store = RaftStore.open(root, options=OPTIONS)
            assert store.last_index() in (7, 8, 9)
            assert store.initial_state()[0] == HardState(
                max(2, store.term(store.last_index())), 1 if store.last_index() == 7 else 0, 5
            )
            store.close()


def test_corrupt_opening_record_of_a_segment_is_rejected(root: Path) -> None:
    """The opening record is published atomically with its segment, so it cannot be torn."""
    path = log_files(root)[0]
    flip(path, SEGMENT_HEADER_BYTES + 10)
    assert "the segment's opening record is missing" in str(open_error(root))


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_a_missing_segment_is_refused(root: Path, lost: int) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    for index in range(1, 4):
        put(store, entries(index * 10 - 9, index * 10, size=200), commit=index * 10)
    store.close()
    log_files(root)[lost].unlink()
    if lost == 2:
        # The commit index is lost with the last segment, so the loss cannot be detected. The
        # remaining log is a state that was once acknowledged.
        store = RaftStore.open(root, options=OPTIONS)
        assert store.last_index() == 20
        store.close()
    else:
        assert "the log is damaged" in str(open_error(root))


def test_no_segment_at_all_is_refused(root: Path) -> None:
    log_files(root)[0].unlink()
    assert "there is no segment" in str(open_error(root))


def test_a_log_that_ends_before_its_commit_index_is_refused(root: Path) -> None:

    fill_log(root)
    log = Log.open(root / "entries")
    log.append([encode_hard_state(HardState(2, 1, 9))])
    log.close()
    assert "entries up to 9 are committed, but the log ends at 7" in str(open_error(root))


def test_segments_of_another_log_are_refused(root: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    create_for_join(other, IDENTITY)
    log_files(other)[0].replace(log_files(root)[0])
    assert "but the identity file has ID" in str(open_error(root))


def test_record_of_a_newer_version_is_reported(root: Path) -> None:

    log = Log.open(root / "entries")
    log.append([b"\x09 something new"])
    log.close()
    error = open_error(root)
    assert "unknown record kind 9: the record may have been written by a newer version" in str(
        error
    )


def test_damaged_newest_snapshot_falls_back_to_the_previous_snapshot(root: Path) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(1, 20), commit=20)
    store.save_snapshot(SnapshotMeta(8, 1, VOTERS), [b"eight"])
    newest = store.save_snapshot(SnapshotMeta(15, 1, VOTERS), [b"fifteen"])
    store.compact(15)
    store.close()
    flip(newest.path, 60)
    store = RaftStore.open(root, options=OPTIONS)
    assert store.newest_snapshot is not None
    assert store.newest_snapshot.meta.index == 8
    assert all_entries(store)[-12:] == entries(9, 20)
    store.save_snapshot(SnapshotMeta(18, 1, VOTERS), [b"eighteen"])
    assert not list((root / "states").glob("*.damaged"))
    store.close()


def test_store_without_an_intact_snapshot_is_rejected(root: Path) -> None:
    path = next((root / "states").iterdir())
    flip(path, 3)
    with pytest.raises(BlixardError, match="there is no intact snapshot") as caught:
        RaftStore.open(root)
    assert f"{path}, offset 0: it does not start with a snapshot header" in str(caught.value)
    assert "join again" in str(caught.value)


def test_a_log_that_begins_after_the_snapshot_is_refused(root: Path) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(1, 20, size=100), commit=20)
    put(store, entries(21, 40, size=100), commit=40)
    for index in (25, 30):
        store.save_snapshot(SnapshotMeta(index, 1, VOTERS), [b"state"])
    store.compact(30)
    store.close()
    for path in (root / "states").iterdir():
        path.unlink()

    SnapshotDirectory.create(root / "states", SnapshotMeta(5, 1, VOTERS), [b"five"])
    assert "no readable snapshot covers the entries 6 to 20" in str(open_error(root))


def test_corruption_of_an_open_store_is_detected_on_read(root: Path) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(1, 9, size=100), commit=9)
    flip(log_files(root)[0], SEGMENT_START_BYTES + 80)
    with pytest.raises(BlixardError, match="the payload of record 2 does not match") as caught:
        store.entries(1, 5, NO_LIMIT)
    assert f"offset {SEGMENT_START_BYTES}" in str(caught.value)
    store.close()


def test_failed_sync_after_renaming_a_damaged_snapshot_is_fatal(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path,) = (root / "states").iterdir()
    flip(path, 20)
    failing(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(StorageError, match="failed to sync"):
        RaftStore.open(root, options=OPTIONS)


def test_a_damaged_identity_is_refused(root: Path) -> None:
    flip(root / "identity", 20)
    text = str(open_error(root))
    assert f"{root / 'identity'}, offset 0: its checksum does not match" in text
    assert "join again" in text


@pytest.mark.parametrize(
    ("field", "value"), [("cluster_id", "other"), ("node_id", 2), ("incarnation", 2)]
)
def test_another_members_directory_is_refused(root: Path, field: str, value: object) -> None:
    fields = {"cluster_id": IDENTITY.cluster_id, "node_id": 1, "incarnation": 1, field: value}
    with pytest.raises(BlixardError, match=f"this node has {field} {value}") as caught:
        RaftStore.open(root, expected=Identity(**fields))  # type: ignore[arg-type]
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert caught.value.field == field


def test_directory_without_an_identity_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(BlixardError, match="not the data directory of a cluster member") as caught:
        RaftStore.open(tmp_path / "raft")
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_log_without_an_identity_is_not_overwritten(root: Path) -> None:
    fill_log(root)
    (root / "identity").unlink()
    with pytest.raises(BlixardError, match="a log without the file identity"):
        create_for_join(root, IDENTITY)


def test_snapshot_without_a_log_is_not_overwritten(store: RaftStore, root: Path) -> None:
    put(store, entries(1, 5), commit=5)
    store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"state"])
    store.close()
    (root / "identity").unlink()
    for path in log_files(root):
        path.unlink()
    with pytest.raises(BlixardError, match="a log without the file identity"):
        create_for_join(root, IDENTITY)


def test_existing_member_is_not_created_again(root: Path) -> None:
    with pytest.raises(BlixardError, match="contains the log of a member"):
        create_for_join(root, IDENTITY)


def test_store_cannot_be_opened_twice(store: RaftStore, root: Path) -> None:
    with pytest.raises(BlixardError, match="in use by another process"):
        RaftStore.open(root)
    store.close()
    RaftStore.open(root).close()
