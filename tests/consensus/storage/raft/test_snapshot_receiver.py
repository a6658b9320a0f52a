"""Receiving, resuming, verifying and installing a leader's snapshot."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode
from msgspec.structs import replace

from blixard.consensus.core.messages import ConfState, HardState, Snapshot, SnapshotMeta
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft import snapshot_receiver
from blixard.consensus.storage.raft.snapshot_file import (
    SnapshotFile,
    SnapshotRef,
    read_snapshot,
    write_snapshot,
)
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer, SnapshotReceiver
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.inbound_snapshots import (
    DATA,
    META,
    fully_received,
    offer_of,
    pieces,
    snapshot_of,
)
from tests.consensus.storage.raft.power_loss import memory_directory
from tests.consensus.storage.raft.samples import all_entries, entries, failing, flip, put, reopened


def test_raw_snapshot_stream_equals_the_file(sent: SnapshotFile) -> None:
    content = sent.path.read_bytes()
    assert b"".join(sent.read_raw()) == content
    assert b"".join(sent.read_raw(777)) == content[777:]
    assert b"".join(sent.read_data()) == b"".join(DATA)
    assert read_snapshot(sent.path) == sent


@given(st.binary(max_size=200), st.data())
def test_any_change_of_a_snapshot_file_is_detected(content: bytes, data: st.DataObject) -> None:
    with memory_directory() as directory:
        saved = write_snapshot(directory / "a.snapshot", META, [content])
        intact = saved.path.read_bytes()
        position = data.draw(st.integers(0, len(intact) - 1))
        flip(saved.path, position)
        assert isinstance(read_snapshot(saved.path), str)
        saved.path.write_bytes(intact[:position])
        assert isinstance(read_snapshot(saved.path), str)
        saved.path.write_bytes(intact + b"\0")
        assert isinstance(read_snapshot(saved.path), str)


def test_installed_snapshot_replaces_the_log(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    put(store, entries(1, 30, term=2, size=200), commit=9)
    store.save_snapshot(SnapshotMeta(5, 2, ConfState()), [b"five"])
    fully_received(store, sent)
    # A received snapshot is not installed yet, because the core can still reject it.
    assert store.snapshot().meta.index == 5
    assert store.last_index() == 30
    state = HardState(4, 0, 50)
    store.save(state, entries(51, 53, term=4), must_sync=True, snapshot=snapshot_of(sent))
    for found in (store, reopened(store, root)):
        assert found.initial_state() == (state, META.conf_state)
        assert (found.first_index(), found.term(50)) == (51, 4)
        assert all_entries(found) == entries(51, 53, term=4)
        assert found.newest_snapshot is not None
        assert b"".join(found.newest_snapshot.read_data()) == b"".join(DATA)
    assert [path.stem.lstrip("0") for path in (root / "states").iterdir()] == ["50"]
    assert list((root / "incoming").iterdir()) == []
    found.compact(50)
    assert len(list((root / "entries").iterdir())) == 1
    found.close()


def test_crash_between_snapshot_install_and_log_reset_is_recovered(
    store: RaftStore, root: Path, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 60, term=2), commit=9)
    fully_received(store, sent)
    failing(monkeypatch, "fdatasync", errno.EIO, where=lambda fd: fd == store._log._log._fd)
    with pytest.raises(StorageError):
        store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    segment = max((root / "entries").glob("*.log"))
    with segment.open("r+b") as file:  # discard the unsynced data
        file.truncate(store._log._log._segments[-1].size)
    store = reopened(store, root)
    assert store.initial_state() == (HardState(4, 0, 50), META.conf_state)
    assert (store.first_index(), store.last_index()) == (51, 50)
    store.close()


def test_install_can_be_retried_after_a_full_disk(
    store: RaftStore, root: Path, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, entries(1, 20, term=2), commit=9)
    fully_received(store, sent)
    failing(monkeypatch, "fdatasync", errno.ENOSPC, times=2)
    step = (HardState(4, 0, 50), entries(51, 51, term=4))
    with pytest.raises(BlixardError) as caught:
        store.save(*step, must_sync=True, snapshot=snapshot_of(sent))
    assert caught.value.code is Code.UNAVAILABLE
    store.save(*step, must_sync=True, snapshot=snapshot_of(sent))
    store = reopened(store, root)
    assert all_entries(store) == step[1]
    store.close()


def test_incomplete_snapshot_cannot_be_installed(store: RaftStore, sent: SnapshotFile) -> None:
    put(store, entries(1, 20, term=2), commit=9)
    with pytest.raises(BlixardError, match="it is missing or incomplete") as caught:
        store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    assert caught.value.code is Code.FAILED_PRECONDITION
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes()[:9000])
    receiver.close()
    with pytest.raises(BlixardError, match="has not been received"):
        store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    assert all_entries(store) == entries(1, 20, term=2)


def test_transfer_resumes_after_a_disconnect_and_a_restart(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    content = sent.path.read_bytes()
    receiver = store.receive(offer_of(sent))
    receiver.write(0, content[:10_000])
    receiver.close()
    receiver.close()
    store = reopened(store, root)
    receiver = store.receive(offer_of(sent))
    assert receiver.offset == 10_000
    for offset, piece in pieces(sent, start=10_000):
        receiver.write(offset, piece)
    assert receiver.finish().meta == META
    receiver.close()
    # A later attempt finds the complete snapshot.
    store = reopened(store, root)
    again = store.receive(offer_of(sent))
    assert again.offset == len(content)
    assert again.finish().ref == sent.ref
    store.close()


def test_killed_receiver_resumes_from_the_synced_offset(
    store: RaftStore, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot_receiver, "SYNC_BYTES", 5000)
    receiver = store.receive(offer_of(sent))
    for offset, piece in list(pieces(sent))[:5]:
        receiver.write(offset, piece)
    assert receiver.offset == 15_000
    again = store.receive(offer_of(sent))
    assert again.offset == 12_000
    receiver._close_file()
    again.close()


@pytest.mark.parametrize("change", ["flip", "cut", "gone", "progress"])
def test_partial_file_that_does_not_match_its_progress_is_restarted(
    store: RaftStore, root: Path, sent: SnapshotFile, change: str
) -> None:
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes()[:10_000])
    receiver.close()
    part = root / "incoming" / "incoming.part"
    if change == "flip":
        flip(part, 5000)
    elif change == "cut":
        part.write_bytes(part.read_bytes()[:-1])
    elif change == "gone":
        part.unlink()
    else:
        flip(root / "incoming" / "progress", 9)
    receiver = store.receive(offer_of(sent))
    assert receiver.offset == 0
    receiver.close()
    fully_received(store, sent)


def test_different_offer_replaces_the_partial_snapshot(
    store: RaftStore, sent: SnapshotFile
) -> None:
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes()[:10_000])
    receiver.close()
    other = replace(offer_of(sent), ref=SnapshotRef(sent.ref.size, bytes(32)))
    second = store.receive(other)
    assert second.offset == 0
    second.discard()
    first = store.receive(offer_of(sent))
    assert first.offset == 0
    first.close()


def test_missing_duplicate_or_oversized_pieces_are_rejected(
    store: RaftStore, sent: SnapshotFile
) -> None:
    content = sent.path.read_bytes()
    receiver = store.receive(offer_of(sent))
    receiver.write(0, content[:5000])
    for offset in (0, 4999, 5001, 9000):
        with pytest.raises(
            BlixardError, match="5000 bytes of the snapshot have been received"
        ) as caught:
            receiver.write(offset, content[offset : offset + 100])
        assert caught.value.code is Code.CONFLICT
    with pytest.raises(BlixardError, match="beyond the offered size"):
        receiver.write(5000, content[5000:] + b"\0")
    with pytest.raises(BlixardError, match=r"5000 of \d+ bytes of the snapshot have been received"):
        receiver.finish()
    receiver.write(5000, content[5000:])
    receiver.finish()


@pytest.mark.parametrize("wrong", ["byte", "meta", "seal", "other"])
def test_snapshot_that_does_not_match_the_offer_is_discarded(
    store: RaftStore, root: Path, sent: SnapshotFile, wrong: str
) -> None:
    content = bytearray(sent.path.read_bytes())
    offer = offer_of(sent)
    if wrong == "byte":
        content[2000] ^= 1
    elif wrong == "seal":
        content[-1] ^= 1
    elif wrong == "meta":
        offer = replace(offer, meta=SnapshotMeta(51, 4, META.conf_state))
    else:
        other = write_snapshot(sent.path, META, [bytes(40_000)])
        content = bytearray(other.path.read_bytes())
    receiver = store.receive(offer)
    receiver.write(0, bytes(content))
    with pytest.raises(BlixardError, match="failed verification") as caught:
        receiver.finish()
    assert caught.value.code is Code.INTERNAL
    assert list((root / "incoming").iterdir()) == []
    with pytest.raises(BlixardError, match="has not been received"):
        snapshot = Snapshot(offer.meta, encode(offer.ref))
        store.save(HardState(4, 0, 51), (), must_sync=True, snapshot=snapshot)


@pytest.mark.parametrize("step", ["write", "fdatasync", "replace"])
def test_transfer_resumes_from_the_synced_offset_after_a_full_disk(
    store: RaftStore, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    monkeypatch.setattr(snapshot_receiver, "SYNC_BYTES", 5000)
    receiver = store.receive(offer_of(sent))
    content = sent.path.read_bytes()
    receiver.write(0, content[:6000])
    receiver.write(6000, content[6000:8000])
    failing(monkeypatch, step, errno.ENOSPC)
    with pytest.raises(BlixardError) as caught:
        receiver.write(8000, content[8000:12_000])
    assert caught.value.code is Code.UNAVAILABLE
    assert receiver.offset == 6000
    receiver.write(6000, content[6000:])
    receiver.finish()


def test_a_failed_sync_ends_the_process(
    store: RaftStore, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes())
    failing(monkeypatch, "fdatasync", errno.EIO)
    with pytest.raises(StorageError):
        receiver.finish()
    receiver.close()


def test_obsolete_partial_snapshot_is_removed_at_startup(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes()[:10_000])
    receiver.close()
    put(store, entries(1, 60), commit=60)
    store = reopened(store, root)
    assert len(list((root / "incoming").iterdir())) == 2
    store.save_snapshot(SnapshotMeta(55, 1, ConfState()), [b"state"])
    store = reopened(store, root)
    assert list((root / "incoming").iterdir()) == []
    store.close()


@pytest.mark.parametrize(
    "ref", [SnapshotRef(32, bytes(32)), SnapshotRef(0, bytes(32)), SnapshotRef(900, b"short")]
)
def test_invalid_offer_is_rejected(tmp_path: Path, ref: SnapshotRef) -> None:
    with pytest.raises(BlixardError) as caught:
        SnapshotReceiver(tmp_path, SnapshotOffer(meta=META, ref=ref))
    assert caught.value.code is Code.INVALID_ARGUMENT
