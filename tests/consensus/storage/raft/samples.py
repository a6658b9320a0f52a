"""Helpers that build entries and hard states, and inject faults."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from blixard.consensus.core.messages import Entry, EntryKind, HardState
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.model import OPTIONS


def entries(first: int, last: int, *, term: int = 1, size: int = 40) -> list[Entry]:
    """Return entries ``first`` to ``last`` inclusive. Their data holds their term and index."""
    return [
        Entry(term, index, EntryKind.NORMAL, b"%d.%d" % (term, index) + b"." * size)
        for index in range(first, last + 1)
    ]


def put(store: RaftStore, new: list[Entry], *, commit: int = 0, vote: int = 1) -> HardState:
    """Save entries as the leader of their term, with a commit index."""
    state = HardState(new[-1].term, vote, commit)
    store.save(state, new, must_sync=True)
    return state


def all_entries(store: RaftStore) -> list[Entry]:
    """All entries that the store holds."""
    return list(store.entries(store.first_index(), store.last_index() + 1, NO_LIMIT))


def reopened(store: RaftStore, root: Path) -> RaftStore:
    """Close and open again."""
    store.close()
    return RaftStore.open(root, options=OPTIONS)


def flip(path: Path, offset: int) -> None:
    """Change one bit of a file."""
    content = bytearray(path.read_bytes())
    content[offset] ^= 0x10
    path.write_bytes(content)


def failing(
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    number: int,
    *,
    times: int = 1,
    where: Callable[..., bool] = lambda *_: True,
) -> list[str]:
    """Make the next ``times`` calls of ``os.name`` that satisfy ``where`` fail with an errno.

    Returns a list that records each failed call.
    """
    real = getattr(os, name)
    failed: list[str] = []

    def call(*args: Any, **named: Any) -> Any:
        if len(failed) < times and where(*args):
            failed.append(name)
            raise OSError(number, os.strerror(number))
        return real(*args, **named)

    monkeypatch.setattr(os, name, call)
    return failed


FULL = (errno.ENOSPC, errno.EDQUOT)
