"""Linearizable reads whose responses arrive after their round was retried."""

from __future__ import annotations

from blixard.consensus.core.messages import ReadState
from blixard.consensus.raft.reads import PendingReads


async def test_late_response_confirms_only_the_reads_of_its_own_round() -> None:
    reads, contexts = PendingReads(first_round=7), list[bytes]()
    early = reads.join()
    reads.start_round(contexts.append)
    later = reads.join()  # The first round's index may be older than this read.
    reads.retry_round()
    reads.start_round(contexts.append)

    reads.confirm([ReadState(10, contexts[0])])
    reads.mark_applied(11)
    assert early.result() == 11
    assert not later.done()

    reads.confirm([ReadState(12, contexts[1])])
    reads.mark_applied(12)
    assert later.result() == 12
    assert not reads.has_pending


async def test_late_response_waits_until_its_index_is_applied() -> None:
    reads, contexts = PendingReads(first_round=7), list[bytes]()
    read = reads.join()
    for _ in range(3):
        reads.start_round(contexts.append)
        reads.retry_round()

    reads.confirm([ReadState(10, contexts[0])])
    reads.mark_applied(9)
    assert not read.done()
    reads.mark_applied(10)
    assert read.result() == 10
    assert not reads.has_pending
