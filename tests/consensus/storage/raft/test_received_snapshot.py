"""Snapshots that are completely received but not yet installed."""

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


def test_new_offer_keeps_the_snapshot_that_is_being_installed(
    store: RaftStore, root: Path, sent: SnapshotFile, tmp_path: Path
) -> None:
    """The second offer arrives while the core is processing the first snapshot."""
    put(store, entries(1, 20, term=2), commit=9)
    newer = write_snapshot(
        tmp_path / "newer.snapshot", SnapshotMeta(60, 4, META.conf_state), DATA[:9]
    )
    fully_received(store, sent)
    second = store.receive(offer_of(newer))
    second.write(0, newer.path.read_bytes()[:5000])
    store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    for offset, piece in pieces(newer, start=5000):
        second.write(offset, piece)
    second.finish()
    second.discard()
    store.save(HardState(4, 0, 60), (), must_sync=True, snapshot=snapshot_of(newer))
    assert store.snapshot().meta == newer.meta
    assert list((root / "incoming").iterdir()) == []


def test_installing_a_snapshot_deletes_older_received_snapshots(
    store: RaftStore, root: Path, sent: SnapshotFile, tmp_path: Path
) -> None:
    newer = write_snapshot(tmp_path / "newer.snapshot", replace(META, index=60), DATA[:9])
    fully_received(store, sent)
    fully_received(store, newer)
    assert len(list((root / "incoming").iterdir())) == 2
    store.save(HardState(4, 0, 60), (), must_sync=True, snapshot=snapshot_of(newer))
    assert list((root / "incoming").iterdir()) == []


def test_received_snapshot_survives_a_restart_until_it_is_obsolete(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    fully_received(store, sent)
    (complete,) = (root / "incoming").iterdir()
    content = complete.read_bytes()
    store = reopened(store, root)
    assert store.receive(offer_of(sent)).offset == sent.ref.size
    store.save(HardState(4, 0, 50), (), must_sync=True, snapshot=snapshot_of(sent))
    # Simulate a crash between the installation and the deletion of the obsolete file.
    complete.write_bytes(content)
    store = reopened(store, root)
    assert list((root / "incoming").iterdir()) == []
    store.close()


def test_failed_directory_sync_for_a_complete_snapshot_is_fatal(
    store: RaftStore, root: Path, sent: SnapshotFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    receiver = store.receive(offer_of(sent))
    receiver.write(0, sent.path.read_bytes())
    complete = snapshot_receiver.complete_path(root / "incoming", offer_of(sent))
    failed = failing(monkeypatch, "fsync", errno.EIO, where=lambda _: complete.exists())
    with pytest.raises(StorageError, match="failed to sync"):
        receiver.finish()
    assert failed


def test_old_receiver_does_not_discard_the_data_of_a_newer_receiver(
    store: RaftStore, sent: SnapshotFile
) -> None:
    first = store.receive(offer_of(sent))
    other = replace(offer_of(sent), ref=SnapshotRef(sent.ref.size, bytes(32)))
    second = store.receive(other)
    second.write(0, b"piece")
    second.close()
    first.discard()
    again = store.receive(other)
    assert again.offset == 5
    again.close()


def test_unused_received_snapshot_is_deleted_once_a_snapshot_covers_it(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    put(store, entries(1, 60, term=4), commit=60)
    fully_received(store, sent)
    assert len(list((root / "incoming").iterdir())) == 1
    store.save_snapshot(SnapshotMeta(49, 4, ConfState()), [b"state"])
    assert len(list((root / "incoming").iterdir())) == 1
    store.save_snapshot(SnapshotMeta(50, 4, ConfState()), [b"state"])
    assert list((root / "incoming").iterdir()) == []


def test_empty_piece_after_a_complete_snapshot_changes_nothing(
    store: RaftStore, sent: SnapshotFile
) -> None:
    """A leader that is asked to resume at the end can send an empty piece."""
    fully_received(store, sent)
    again = store.receive(offer_of(sent))
    again.write(again.offset, b"")
    assert again.offset == sent.ref.size
    assert again.finish().ref == sent.ref


def test_corrupt_complete_snapshot_is_received_again(
    store: RaftStore, root: Path, sent: SnapshotFile
) -> None:
    fully_received(store, sent)
    (complete,) = (root / "incoming").iterdir()
    flip(complete, 2000)
    with pytest.raises(BlixardError, match="failed verification"):
        store.receive(offer_of(sent)).finish()
    assert store.receive(offer_of(sent)).offset == 0
    fully_received(store, sent)
