"""Compares `MemoryStorage` with a model, and checks the errors that every storage must raise."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.errors import Compacted, SnapshotUnavailable, Unavailable
from blixard.consensus.core.messages import (
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Snapshot,
    SnapshotMeta,
)
from blixard.consensus.core.storage import (
    ENTRY_OVERHEAD_BYTES,
    NO_LIMIT,
    count_fitting,
)
from tests.support.raft.log_storage import MemoryStorage

STATE = ConfState(voters=(1, 2, 3))


def entries(lo: int, hi: int, term: int = 1, size: int = 4) -> list[Entry]:
    return [Entry(term, index, EntryKind.NORMAL, bytes(size)) for index in range(lo, hi)]


def storage_from(index: int, term: int = 1) -> MemoryStorage:
    return MemoryStorage(Snapshot(SnapshotMeta(index, term, STATE)))


def test_a_new_log_is_empty() -> None:
    storage = MemoryStorage()
    assert (storage.first_index(), storage.last_index()) == (1, 0)
    assert storage.initial_state() == (HardState(), ConfState())
    assert storage.term(0) == 0
    with pytest.raises(SnapshotUnavailable):
        storage.snapshot()
    with pytest.raises(Unavailable):
        storage.term(1)


def test_entries_covered_by_a_snapshot_are_compacted() -> None:
    storage = storage_from(5, term=3)
    storage.append(entries(6, 9, term=4))
    assert storage.term(5) == 3
    for call in (lambda: storage.term(4), lambda: storage.entries(5, 7, NO_LIMIT)):
        with pytest.raises(Compacted):
            call()
    with pytest.raises(Unavailable):
        storage.entries(6, 10, NO_LIMIT)
    assert list(storage.entries(6, 9, NO_LIMIT)) == entries(6, 9, term=4)


@given(st.lists(st.integers(0, 50), max_size=12), st.integers(0, 200), st.data())
def test_size_limit_always_admits_the_first_entry(
    sizes: list[int], limit: int, data: st.DataObject
) -> None:
    log = [Entry(1, i, EntryKind.NORMAL, bytes(size)) for i, size in enumerate(sizes, 1)]
    storage = MemoryStorage()
    storage.append(log)
    lo = data.draw(st.integers(1, len(log) + 1))
    given_entries = list(storage.entries(lo, len(log) + 1, limit))
    assert given_entries == log[lo - 1 : lo - 1 + count_fitting(log[lo - 1 :], limit)]
    total = sum(len(entry.data) + ENTRY_OVERHEAD_BYTES for entry in given_entries)
    assert total <= limit or len(given_entries) == 1
    rest = log[lo - 1 + len(given_entries) :]
    if rest:
        assert given_entries
        assert total + len(rest[0].data) + ENTRY_OVERHEAD_BYTES > limit


@given(st.lists(st.tuples(st.integers(1, 12), st.integers(1, 5)), max_size=10))
def test_appending_replaces_from_the_first_index_on(writes: list[tuple[int, int]]) -> None:
    storage, model = storage_from(3), [Entry(1, 3)]
    for term, (first, count) in enumerate(writes, 2):
        new = entries(first, first + count, term)
        if first > model[-1].index + 1:
            with pytest.raises(Unavailable):
                storage.append(new)
            continue
        storage.append(new)
        kept = [entry for entry in new if entry.index > 3]
        if kept:
            model = [entry for entry in model if entry.index < kept[0].index] + kept
    assert list(storage.entries(4, storage.last_index() + 1, NO_LIMIT)) == model[1:]
    assert [storage.term(entry.index) for entry in model] == [entry.term for entry in model]


def test_compaction_keeps_later_entries() -> None:
    storage = MemoryStorage()
    storage.append(entries(1, 11, size=10))
    storage.compact(6)
    assert (storage.first_index(), storage.last_index(), storage.term(6)) == (7, 10, 1)
    size = 10 + ENTRY_OVERHEAD_BYTES
    assert list(storage.entries(7, 11, 2 * size)) == entries(7, 9, size=10)
    storage.append(entries(9, 13, term=2))
    assert [storage.term(index) for index in range(7, 13)] == [1, 1, 2, 2, 2, 2]
    with pytest.raises(Compacted):
        storage.compact(6)
    with pytest.raises(Unavailable):
        storage.compact(13)


def test_snapshots_are_taken_and_applied_in_order() -> None:
    storage = MemoryStorage()
    storage.append(entries(1, 6))
    storage.set_hard_state(HardState(1, 2, 5))
    taken = storage.create_snapshot(4, STATE, b"four")
    assert storage.snapshot() is taken
    assert taken.meta == SnapshotMeta(4, 1, STATE)
    assert storage.first_index() == 1
    with pytest.raises(Compacted):
        storage.create_snapshot(4, STATE, b"")
    with pytest.raises(Unavailable):
        storage.create_snapshot(6, STATE, b"")
    with pytest.raises(Compacted):
        storage.apply_snapshot(taken)
    storage.apply_snapshot(Snapshot(SnapshotMeta(9, 2, STATE)))
    assert (storage.first_index(), storage.last_index(), storage.term(9)) == (10, 9, 2)
    assert storage.initial_state() == (HardState(1, 2, 5), STATE)
