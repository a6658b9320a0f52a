"""Agent components without a network: framing, the batch cache and member selection."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence

import pytest

from blixard.consensus.agent.batches import RECENT_BYTES, BatchCache
from blixard.consensus.agent.follower import candidate_order
from blixard.consensus.agent.updates import FRAME_BYTES, Update, UpdateAssembler, encode_frames
from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import ConfState, Entry, EntryKind
from blixard.model.errors import BlixardError


class Log:
    """An unbounded log of 1000-byte entries that starts at `first`."""

    def __init__(self) -> None:
        self.first = 1
        self.reads = 0

    def entries(self, lo: int, hi: int, max_bytes: int) -> Sequence[Entry]:
        if lo < self.first:
            raise Compacted(lo)
        self.reads += 1
        count = max(1, min(hi - lo, max_bytes // 1000))
        return [Entry(1, lo + at, EntryKind.NORMAL, bytes(1000)) for at in range(count)]


def make_cache(log: Log) -> BatchCache:
    return BatchCache(log, lambda: Update(leader=1, term=1))  # type: ignore[arg-type]


def test_updates_of_any_size_are_split_into_frames_and_reassembled() -> None:
    assembler = UpdateAssembler()
    for size in (0, 1, FRAME_BYTES, 3 * FRAME_BYTES):
        update = Update(1, 2, 3, (Entry(1, 1, EntryKind.NORMAL, bytes(size)),))
        *first, last = encode_frames(update)
        assert all(len(frame) <= FRAME_BYTES + 1 for frame in (*first, last))
        assert [assembler.add(frame) for frame in first] == [None] * len(first)
        assert assembler.add(last) == update
    with pytest.raises(BlixardError, match="failed to decode an update"):
        assembler.add(b"\0what")


async def test_agents_at_the_same_index_share_a_batch() -> None:
    log = Log()
    batches = make_cache(log)
    batches.reset(10)
    batches.add_batch(20)
    assert (batches.end, log.reads) == (20, 1)
    new = [await batches.batch_after(at) for at in (10, 15, 19)]
    assert all(batch is new[0] for batch in new)
    old = await asyncio.gather(*(batches.batch_after(3) for _ in range(100)))
    assert all(batch is old[0] for batch in old)
    assert (old[0].first, log.reads) == (4, 2)


async def test_cache_is_bounded_and_rereads_evicted_entries() -> None:
    log = Log()
    batches = make_cache(log)
    batches.reset(0)
    while batches.end < 2 * RECENT_BYTES // 1000:
        batches.add_batch(10**9)
    assert sum(batch.size for batch in batches._recent) <= RECENT_BYTES
    reads, at = log.reads, 0
    while at < batches.end:
        batch = await batches.batch_after(at)
        assert batch.first <= at + 1 <= batch.last
        at = batch.last
    assert log.reads > reads
    log.first = 5000
    with pytest.raises(Compacted):
        await batches.batch_after(4000)


async def test_gap_left_by_a_snapshot_is_reported_as_compacted() -> None:
    log = Log()
    batches = make_cache(log)
    batches.reset(10)
    log.first = 100
    batches.add_batch(150)
    assert batches.end == 150
    with pytest.raises(Compacted):
        await batches.batch_after(10)


def test_candidate_order_prefers_followers_and_puts_the_previous_member_last() -> None:
    configuration = ConfState(voters=(1, 2, 3), learners=(4,))
    for seed in range(20):
        chosen = candidate_order(configuration, 2, 3, random.Random(seed).randrange)
        assert chosen == [1, 2, 4, 3]
    firsts = {
        candidate_order(configuration, 2, 0, random.Random(seed).randrange)[0] for seed in range(20)
    }
    assert firsts == {1, 3}, "agents spread over the members"
