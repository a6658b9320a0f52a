"""A snapshot that has arrived whole, beside others and on its way through the core."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.consensus.core.messages import ConfState, HardState, SnapshotMeta
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft import snapshot_receiver
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, SnapshotRef, write_snapshot
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError
from tests.consensus.storage.raft.inbound_snapshots import (
    DATA,
    META,
    fully_received,
    offer_of,
    pieces,
    snapshot_of,
)
from tests.consensus.storage.raft.samples import entries, failing, flip, put, reopened


def test_another_offer_leaves_what_is_being_installed(
    store: RaftStore, root: Path, sent: SnapshotFile, tmp_path: Path
) -> None:
    """The first one is whole, and on its way through the core, when the second one comes."""
    put(store, entries(1, 20, term=2), commit=9)
    newer = write_snapshot(
        tmp_path / "newer.snapshot", SnapshotMeta(60, 4, META.conf_state), DATA[:9]
    )
    fully_received(store, sent)
    second = store.receive_snapshot(offer_of(newer))
    second.write(0, newer.path.read_bytes()[:5000])
    store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    for offset, piece in pieces(newer, start=5000):
        second.write(offset, piece)
    second.finish()
    second.discard()
    store.save(HardState(4, 0, 60), (), must_sync=True, snapshot=snapshot_of(newer))
    assert store.snapshot().meta == newer.meta
    assert list((root / "incoming").iterdir()) == []


def test_what_waits_behind_a_newer_one_goes_when_that_is_installed(
    store: RaftStore, root: Path, sent: SnapshotFile, tmp_path: Path
) -> None:
    newer = write_snapshot(tmp_path / "newer.snapshot", replace(META, index=60), DATA[:9])
    fully_received(store, sent)
    fully_received(store, newer)
    assert len(list((root / "incoming").iterdir())) == 2
    store.save(HardState(4, 0, 60), (), must_sync=True, snapshot=snapshot_of(newer))
    assert list((root / "incoming").iterdir()) == []


def test_what_waits_at_a_stop_stays_while_it_is_ahead_of_the_newest_snapshot(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    fully_received(store, sent)
    (whole,) = (root / "incoming").iterdir()
    content = whole.read_bytes()
    store = reopened(store, root)
    assert store.receive_snapshot(offer_of(sent)).offset == sent.ref.size
    store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    # As after a stop between an installation and the deletion of what that makes useless.
    whole.write_bytes(content)
    store = reopened(store, root)
    assert list((root / "incoming").iterdir()) == []
    store.close()


def test_a_failed_sync_of_the_name_of_what_is_whole_ends_the_process(
    store: RaftStore, root: Path, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    receiver = store.receive_snapshot(offer_of(sent))
    receiver.write(0, sent.path.read_bytes())
    whole = snapshot_receiver.complete_path(root / "incoming", offer_of(sent))
    failed = failing(monkeypatch, "fsync", errno.EIO, where=lambda _: whole.exists())
    with pytest.raises(StorageError, match="could not be synced"):
        receiver.finish()
    assert failed


def test_an_older_receiver_does_not_throw_away_another_ones_part(
    store: RaftStore, sent: SnapshotFile
) -> None:
    first = store.receive_snapshot(offer_of(sent))
    other = replace(offer_of(sent), ref=SnapshotRef(sent.ref.size, bytes(32)))
    second = store.receive_snapshot(other)
    second.write(0, b"piece")
    second.close()
    first.discard()
    again = store.receive_snapshot(other)
    assert again.offset == 5
    again.close()


def test_what_became_whole_and_was_not_wanted_goes_with_the_next_snapshot(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    put(store, entries(1, 60, term=4), commit=60)
    fully_received(store, sent)
    assert len(list((root / "incoming").iterdir())) == 1
    store.save_snapshot(SnapshotMeta(49, 4, ConfState()), [b"state"])
    assert len(list((root / "incoming").iterdir())) == 1
    store.save_snapshot(SnapshotMeta(50, 4, ConfState()), [b"state"])
    assert list((root / "incoming").iterdir()) == []


def test_an_empty_piece_at_the_end_of_a_whole_snapshot_changes_nothing(
    store: RaftStore, sent: SnapshotFile
) -> None:
    """A leader that is told to go on at the end may send one."""
    fully_received(store, sent)
    again = store.receive_snapshot(offer_of(sent))
    again.write(again.offset, b"")
    assert again.offset == sent.ref.size
    assert again.finish().ref == sent.ref


def test_a_whole_snapshot_that_has_decayed_is_begun_anew(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    fully_received(store, sent)
    (whole,) = (root / "incoming").iterdir()
    flip(whole, 2000)
    with pytest.raises(BlixardError, match="did not arrive whole"):
        store.receive_snapshot(offer_of(sent)).finish()
    assert store.receive_snapshot(offer_of(sent)).offset == 0
    fully_received(store, sent)
