"""Bytes that have changed: repaired where nobody counts on them, else refused with instructions."""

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
from tests.consensus.storage.raft.power_loss import quick_directory
from tests.consensus.storage.raft.samples import entries, everything, failing, flip, put


def log_files(root: Path) -> list[Path]:
    return sorted((root / "entries").glob("*.log"))


def filled(root: Path) -> None:
    """Three saves in one segment; the last one's records are entry 7 and a hard state."""
    store = RaftStore.open(root, options=StoreOptions())
    put(store, entries(1, 3), commit=1)
    put(store, entries(3, 6, term=2), commit=2)
    put(store, entries(7, 7, term=2), commit=5)
    store.close()


def refused(root: Path) -> BlixardError:
    """The error of opening, which leaves every file as it was."""
    before = {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}
    with pytest.raises(BlixardError) as caught:
        RaftStore.open(root, options=OPTIONS)
    assert {path: path.read_bytes() for path in before} == before
    return caught.value


def test_a_torn_last_write_is_cut_off_and_its_place_used_again(root: Path) -> None:
    filled(root)
    path = log_files(root)[0]
    os.truncate(path, path.stat().st_size - 1)
    for _ in range(2):
        store = RaftStore.open(root, options=OPTIONS)
        # Entry 7 was whole; the hard state behind it was not, and nobody was told of either.
        assert everything(store) == [*entries(1, 2), *entries(3, 7, term=2)]
        assert store.initial_state()[0] == HardState(2, 1, 2)
        store.close()
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(7, 8, term=3), commit=4)
    store.close()
    store = RaftStore.open(root, options=OPTIONS)
    assert everything(store)[-2:] == entries(7, 8, term=3)
    store.close()


def test_entries_whose_hard_state_was_torn_off_prove_their_term(root: Path) -> None:
    store = RaftStore.open(root)
    put(store, entries(1, 3), commit=1)
    store.save(HardState(5, 2, 1), entries(3, 4, term=5), must_sync=True)
    store.close()
    path = log_files(root)[0]
    os.truncate(path, path.stat().st_size - 1)
    store = RaftStore.open(root)
    assert store.initial_state()[0] == HardState(5, 0, 1)
    assert everything(store)[-2:] == entries(3, 4, term=5)
    store.close()


def test_damage_of_synced_bytes_is_refused_with_file_offset_and_what_to_do(root: Path) -> None:
    filled(root)
    path = log_files(root)[0]
    flip(path, SEGMENT_START_BYTES + 70)
    error = refused(root)
    assert error.code is Code.INTERNAL
    text = str(error)
    assert f"{path}, offset {SEGMENT_START_BYTES}" in text
    for advice in ("remove this node", "move the directory", "join anew", "backup", "new id"):
        assert advice in text


@settings(max_examples=150)
@given(st.data())
def test_a_flipped_bit_anywhere_is_refused_or_was_in_the_last_write(data: st.DataObject) -> None:
    with quick_directory() as directory:
        root = directory / "raft"
        create_for_join(root, IDENTITY)
        filled(root)
        path = log_files(root)[0]
        last_write = path.stat().st_size
        store = RaftStore.open(root, options=StoreOptions())
        put(store, entries(8, 9, term=3), commit=6)
        store.close()
        offset = data.draw(st.integers(0, path.stat().st_size - 1))
        flip(path, offset)
        if offset < last_write:
            assert refused(root).code is Code.INTERNAL
        else:
            store = RaftStore.open(root, options=OPTIONS)
            assert store.last_index() in (7, 8, 9)
            assert store.initial_state()[0] == HardState(
                max(2, store.term(store.last_index())), 1 if store.last_index() == 7 else 0, 5
            )
            store.close()


def test_damage_in_a_segment_whose_only_write_is_gone_is_refused(root: Path) -> None:
    """The record that is published with a segment cannot be torn."""
    path = log_files(root)[0]
    flip(path, SEGMENT_HEADER_BYTES + 10)
    assert "the record that was published with it is gone" in str(refused(root))


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_a_missing_segment_is_refused(root: Path, lost: int) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    for index in range(1, 4):
        put(store, entries(index * 10 - 9, index * 10, size=200), commit=index * 10)
    store.close()
    log_files(root)[lost].unlink()
    if lost == 2:
        # The last one: its commit index is gone with it, so nothing in the log says so. What is
        # left is a state that was acknowledged once.
        store = RaftStore.open(root, options=OPTIONS)
        assert store.last_index() == 20
        store.close()
    else:
        assert "the log is damaged" in str(refused(root))


def test_no_segment_at_all_is_refused(root: Path) -> None:
    log_files(root)[0].unlink()
    assert "there is no segment" in str(refused(root))


def test_a_log_that_ends_before_its_commit_index_is_refused(root: Path) -> None:

    filled(root)
    log = Log.open(root / "entries")
    log.append([encode_hard_state(HardState(2, 1, 9))])
    log.close()
    assert "entries up to 9 are committed, but it ends with 7" in str(refused(root))


def test_segments_of_another_log_are_refused(root: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    create_for_join(other, IDENTITY)
    log_files(other)[0].replace(log_files(root)[0])
    assert "but the identity file names" in str(refused(root))


def test_a_record_of_a_newer_version_is_named(root: Path) -> None:

    log = Log.open(root / "entries")
    log.append([b"\x09 something new"])
    log.close()
    error = refused(root)
    assert "a record of kind 9 is not known: was it written by a newer version?" in str(error)


def test_a_damaged_newest_snapshot_costs_a_longer_replay(root: Path) -> None:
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
    assert everything(store)[-12:] == entries(9, 20)
    store.save_snapshot(SnapshotMeta(18, 1, VOTERS), [b"eighteen"])
    assert not list((root / "states").glob("*.damaged"))
    store.close()


def test_no_whole_snapshot_is_refused(root: Path) -> None:
    path = next((root / "states").iterdir())
    flip(path, 3)
    with pytest.raises(BlixardError, match="is whole") as caught:
        RaftStore.open(root)
    assert f"{path}, offset 0: it does not begin like a snapshot" in str(caught.value)
    assert "join anew" in str(caught.value)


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
    assert "no readable snapshot covers the entries 6 to 20" in str(refused(root))


def test_an_entry_that_decays_while_the_store_is_open_is_seen_when_it_is_read(root: Path) -> None:
    store = RaftStore.open(root, options=OPTIONS)
    put(store, entries(1, 9, size=100), commit=9)
    flip(log_files(root)[0], SEGMENT_START_BYTES + 80)
    with pytest.raises(BlixardError, match="the payload of record 2 does not match") as caught:
        store.entries(1, 5, NO_LIMIT)
    assert f"offset {SEGMENT_START_BYTES}" in str(caught.value)
    store.close()


def test_a_damaged_snapshot_whose_new_name_cannot_be_synced_ends_the_process(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path,) = (root / "states").iterdir()
    flip(path, 20)
    failing(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(StorageError, match="could not be synced"):
        RaftStore.open(root, options=OPTIONS)


def test_a_damaged_identity_is_refused(root: Path) -> None:
    flip(root / "identity", 20)
    text = str(refused(root))
    assert f"{root / 'identity'}, offset 0: its checksum does not match" in text
    assert "join anew" in text


@pytest.mark.parametrize(
    ("field", "value"), [("cluster_id", "other"), ("node_id", 2), ("incarnation", 2)]
)
def test_another_members_directory_is_refused(root: Path, field: str, value: object) -> None:
    fields = {"cluster_id": IDENTITY.cluster_id, "node_id": 1, "incarnation": 1, field: value}
    with pytest.raises(BlixardError, match=f"this node is of {field} {value}") as caught:
        RaftStore.open(root, expected=Identity(**fields))  # type: ignore[arg-type]
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert caught.value.field == field


def test_a_directory_without_an_identity_is_no_members(tmp_path: Path) -> None:
    with pytest.raises(BlixardError, match="not the directory of a cluster's member") as caught:
        RaftStore.open(tmp_path / "raft")
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_a_lost_identity_does_not_make_room_for_a_new_log(root: Path) -> None:
    filled(root)
    (root / "identity").unlink()
    with pytest.raises(BlixardError, match="a log without the file identity"):
        create_for_join(root, IDENTITY)


def test_a_snapshot_without_a_log_does_not_make_room_for_a_new_one(
    store: RaftStore, root: Path
) -> None:
    put(store, entries(1, 5), commit=5)
    store.save_snapshot(SnapshotMeta(5, 1, VOTERS), [b"state"])
    store.close()
    (root / "identity").unlink()
    for path in log_files(root):
        path.unlink()
    with pytest.raises(BlixardError, match="a log without the file identity"):
        create_for_join(root, IDENTITY)


def test_a_member_is_made_once(root: Path) -> None:
    with pytest.raises(BlixardError, match="holds the log of a member"):
        create_for_join(root, IDENTITY)


def test_two_processes_cannot_have_it_open(store: RaftStore, root: Path) -> None:
    with pytest.raises(BlixardError, match="in use by another process"):
        RaftStore.open(root)
    store.close()
    RaftStore.open(root).close()
