"""Snapshots of the single-node engine are verified on read, with a fallback to older snapshots."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.snapshot import Snapshot, decode_snapshot, newest_snapshot
from tests.consensus.storage.raft.samples import failing
from tests.support.raft.legacy_log import encode_snapshot, write_snapshot


@given(st.integers(0, 2**63), st.binary(max_size=200), st.data())
def test_any_change_of_a_byte_or_the_length_is_detected(
    index: int, content: bytes, data: st.DataObject
) -> None:
    encoded = encode_snapshot(Snapshot(index, content))
    assert decode_snapshot(encoded) == Snapshot(index, content)
    position = data.draw(st.integers(0, len(encoded) - 1))
    flipped = bytearray(encoded)
    flipped[position] ^= data.draw(st.integers(1, 255))
    assert isinstance(decode_snapshot(bytes(flipped)), str)
    assert isinstance(decode_snapshot(encoded[:position]), str)
    assert isinstance(decode_snapshot(encoded + b"\0"), str)


def test_missing_directory_has_no_snapshot(tmp_path: Path) -> None:
    assert newest_snapshot(tmp_path / "snapshots") is None


@pytest.mark.parametrize("damage", ["flip", "cut", "empty"])
def test_damaged_newest_snapshot_falls_back_to_the_previous_snapshot(
    tmp_path: Path, damage: str
) -> None:
    write_snapshot(tmp_path, Snapshot(9, b"nine"))
    path = write_snapshot(tmp_path, Snapshot(10, b"ten" * 100))
    assert newest_snapshot(path.parent) == Snapshot(10, b"ten" * 100)
    content = bytearray(path.read_bytes())
    content[-1] ^= 1
    path.write_bytes({"flip": content, "cut": content[:-5], "empty": b""}[damage])
    for _ in range(2):
        assert newest_snapshot(path.parent) == Snapshot(9, b"nine")
    assert path.with_name(path.name + ".damaged").exists()


def test_failed_sync_after_renaming_a_damaged_snapshot_is_fatal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_snapshot(tmp_path, Snapshot(1, b"one"))
    path.write_bytes(b"")
    failing(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(StorageError, match="failed to sync"):
        newest_snapshot(path.parent)
