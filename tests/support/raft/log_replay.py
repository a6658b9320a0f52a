"""Replays a stopped node's log without a Raft engine."""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

from blixard.consensus.core.messages import EntryKind
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.ports import StateMachine
from blixard.consensus.storage.raft.store import RaftStore

M = TypeVar("M", bound=StateMachine)


def replay_log(directory: Path, machine: M) -> M:
    """Apply the snapshot and log of a single-node cluster to the empty ``machine``."""
    store = RaftStore.open(directory)
    try:
        newest = store.newest_snapshot
        assert newest is not None
        if data := b"".join(newest.read_data()):
            machine.restore(machine.decode(data), newest.meta.index)
        for entry in store.entries(newest.meta.index + 1, store.last_index() + 1, NO_LIMIT):
            if entry.kind is EntryKind.NORMAL and entry.data:
                machine.apply(entry.index, entry.data)
        return machine
    finally:
        store.close()
