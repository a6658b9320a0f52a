"""Compares `RaftLog` with a plain list."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.errors import Compacted, LogLost, Unavailable
from blixard.consensus.core.log import RaftLog
from blixard.consensus.core.messages import Entry, EntryKind, Snapshot, SnapshotMeta
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES, NO_LIMIT
from tests.support.raft.log_storage import MemoryStorage

terms = st.lists(st.integers(0, 2), min_size=1, max_size=14)


def log_of(increments: list[int], *, stored: int, first: int = 1) -> tuple[RaftLog, list[Entry]]:
    """A log whose terms grow by the increments; the first ``stored`` entries are in storage."""
    term, found = 1, []
    for index, more in enumerate(increments, first):
        term += more
        found.append(Entry(term, index, EntryKind.NORMAL, b"%d" % index))
    storage = MemoryStorage(Snapshot(SnapshotMeta(first - 1, min(1, first - 1))))
    storage.append(found[:stored])
    log = RaftLog(storage)
    if found[stored:]:
        log.append(found[stored:])
    return log, found


@given(terms, st.integers(0, 14), st.integers(1, 5), st.integers(0, 100))
def test_entries_are_read_from_both_storage_and_memory(
    increments: list[int], stored: int, first: int, limit: int
) -> None:
    log, found = log_of(increments, stored=min(stored, len(increments)), first=first)
    assert (log.first_index(), log.last_index()) == (first, first + len(found) - 1)
    assert log.last_term() == found[-1].term
    for place, entry in enumerate(found):
        assert log.term(entry.index) == entry.term
        expected, size = [], 0
        for each in found[place:]:
            size += len(each.data) + ENTRY_OVERHEAD_BYTES
            if size > limit and expected:
                break
            expected.append(each)
        assert list(log.entries_from(entry.index, limit)) == expected
        assert log.entries_from(entry.index, limit) is log.entries_from(entry.index, limit)
    with pytest.raises(Unavailable):
        log.term(log.last_index() + 1)
    if first > 1:
        with pytest.raises(Compacted):
            log.entries_from(first - 1, limit)


@given(terms, st.integers(0, 14), st.integers(0, 20), st.integers(0, 25))
def test_conflict_hint_is_the_last_index_that_may_match(
    increments: list[int], stored: int, index: int, term: int
) -> None:
    log, found = log_of(increments, stored=min(stored, len(increments)))
    if index > len(found):
        assert log.find_conflict_by_term(index, term) == (index, 0)
        return
    own = [0, *(entry.term for entry in found)]
    place = max(i for i in range(index + 1) if own[i] <= term)
    assert log.find_conflict_by_term(index, term) == (place, own[place])


def test_conflict_hint_stops_at_the_compacted_prefix() -> None:
    log, _ = log_of([4, 0, 1], stored=2, first=5)
    assert log.find_conflict_by_term(7, 0) == (3, 0)
    assert log.find_conflict_by_term(2, 9) == (2, 0)
    assert log.find_conflict_by_term(6, 5) == (6, 5)


@given(terms, terms, st.integers(0, 14), st.data())
def test_append_truncates_only_conflicting_entries(
    mine: list[int], theirs: list[int], stored: int, data: st.DataObject
) -> None:
    log, own = log_of(mine, stored=min(stored, len(mine)))
    # The other log shares a prefix, followed by entries of terms that this log lacks.
    same = data.draw(st.integers(0, len(own)))
    other, term = own[:same], 100
    for index, more in enumerate(theirs, same + 1):
        term += more
        other.append(Entry(term, index))
    start = data.draw(st.integers(0, len(other)))
    sent = other[start : data.draw(st.integers(start, len(other)))]
    fits = log.try_append(start, other[start - 1].term if start else 0, sent)
    assert fits is (start <= same)
    got = list(log.slice(1, log.last_index() + 1, NO_LIMIT))
    if fits and start + len(sent) > same:
        assert got == other[: start + len(sent)]
    else:
        assert got == own


def test_commit_index_only_advances_within_the_log() -> None:
    log, _ = log_of([0, 0, 0], stored=3)
    log.commit_to(2)
    log.commit_to(1)
    assert log.committed == 2
    with pytest.raises(LogLost, match="3: its storage was lost"):
        log.commit_to(4)


def test_committed_entries_are_applied_in_batches() -> None:
    log, found = log_of([0, 0, 0, 1], stored=2)
    assert not log.has_entries_to_apply()
    log.commit_to(4)
    assert log.entries_to_apply(1) == (found[0],)
    log.applied_to(1)
    assert log.entries_to_apply(NO_LIMIT) == tuple(found[1:])
    assert not log.has_unapplied_conf_change()
    log.applied_to(4)
    assert log.entries_to_apply(NO_LIMIT) == ()


def test_entries_compacted_before_advance_count_as_applied() -> None:
    log, _ = log_of([0, 0, 0, 1], stored=4)
    log.commit_to(4)
    log._storage.compact(3)
    assert log.applied < log.first_index() - 1
    assert not log.has_unapplied_conf_change()


def test_a_snapshot_replaces_the_log_until_it_is_stored() -> None:
    log, _ = log_of([0, 0, 0], stored=2)
    snapshot = Snapshot(SnapshotMeta(9, 4))
    log.restore(snapshot)
    assert (log.first_index(), log.last_index(), log.last_term(), log.committed) == (10, 9, 4, 9)
    assert not log.has_entries_to_apply()
    with pytest.raises(Compacted):
        log.term(2)
    with pytest.raises(Compacted):
        log.entries_from(2, NO_LIMIT)
    log.append([Entry(4, 10)])
    log.stable_snapshot_to(8)
    assert log.pending_snapshot is snapshot
    log.stable_snapshot_to(9)
    assert log.pending_snapshot is None


def test_replaced_entries_are_not_marked_stable() -> None:
    log, found = log_of([0, 0, 0], stored=0)
    log.append([Entry(7, 2), Entry(7, 3)])
    log.stable_to(3, found[2].term)
    assert [entry.term for entry in log.unstable] == [1, 7, 7]
    log.stable_to(2, 7)
    assert [entry.index for entry in log.unstable] == [3]


@given(st.integers(0, 5), st.integers(0, 9), st.booleans())
def test_up_to_date_is_by_last_term_then_by_length(term: int, index: int, longer: bool) -> None:
    log, found = log_of([1, 0, 1], stored=2)
    expected = (term, index) >= (found[-1].term, found[-1].index)
    assert log.is_up_to_date(index, term) is expected
