"""Fixtures for an empty store and a leader's snapshot."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, write_snapshot
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.inbound_snapshots import DATA, META
from tests.consensus.storage.raft.model import IDENTITY, OPTIONS


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A member's new directory."""
    create_for_join(tmp_path / "raft", IDENTITY)
    return tmp_path / "raft"


@pytest.fixture
def store(root: Path) -> Iterator[RaftStore]:
    opened = RaftStore.open(root, expected=IDENTITY, options=OPTIONS)
    yield opened
    opened.close()


@pytest.fixture
def sent(tmp_path: Path) -> SnapshotFile:
    """The leader's snapshot."""
    return write_snapshot(tmp_path / "leader.snapshot", META, DATA)
