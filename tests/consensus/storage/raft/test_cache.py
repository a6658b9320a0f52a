"""The entry caches stay within their size limits."""

from __future__ import annotations

from collections.abc import Sequence

from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.messages import Entry
from blixard.consensus.storage.raft.cache import ReadCache, TailCache, size_of
from tests.consensus.storage.raft.samples import entries

LIMIT = 500

step = st.one_of(
    st.tuples(st.just("extend"), st.integers(0, 6), st.integers(1, 9)),
    st.tuples(st.just("cut"), st.integers(0, 6), st.just(0)),
    st.tuples(st.just("drop"), st.integers(0, 6), st.just(0)),
)


@given(st.lists(step, max_size=30), st.sampled_from([0, 50, 700]))
def test_tail_cache_matches_the_end_of_the_log(
    history: Sequence[tuple[str, int, int]], size: int
) -> None:
    tail, log = TailCache(LIMIT), dict[int, Entry]()
    last = 0
    for term, (action, back, count) in enumerate(history, start=1):
        index = max(1, last + 1 - back)
        if action == "extend":
            new = entries(index, index + count - 1, term=term, size=size)
            tail.extend(new)
            log = {at: entry for at, entry in log.items() if at < index}
            log |= {entry.index: entry for entry in new}
            last = index + count - 1
        elif action == "cut":
            tail.truncate(index)
            log = {at: entry for at, entry in log.items() if at < index}
            last = index - 1
        else:
            tail.drop_through(index)
            log = {at: entry for at, entry in log.items() if at > index}
        first = tail.first_index
        if first is None:
            assert action != "extend", "what was just written is in memory"
            continue
        held = tail.slice(first, last + 1)
        assert held == [log[at] for at in range(first, last + 1)]
        assert sum(map(size_of, held)) <= LIMIT or len(held) == 1
        assert len(tail._entries) <= 2 * len(held) + 1001


def test_tail_cache_frees_evicted_entries() -> None:
    tail = TailCache(LIMIT)
    for index in range(1, 10_000):
        tail.extend(entries(index, index))
    assert len(tail._entries) < 2100


def test_read_cache_evicts_the_least_recently_used_entries() -> None:
    entry_size = size_of(entries(10, 10)[0])
    recent = ReadCache(4 * entry_size)
    recent.put(entries(10, 13))
    assert recent.get_range(10, 12) == entries(10, 11)
    recent.put(entries(20, 21))
    assert recent.get_range(10, 14) == entries(10, 11)
    assert recent.get_range(12, 14) == []
    assert recent.get_range(20, 30) == entries(20, 21)
    recent.clear()
    assert recent.get_range(20, 30) == []
