"""The rules that let elections end on slow disks."""

from __future__ import annotations

from itertools import count

from blixard.consensus.core.messages import Message, MessageKind, Role
from blixard.consensus.core.node import RawNode
from blixard.consensus.raft.elections import ElectionBackoff, LeaderStall
from tests.consensus.core.nodes import config, drain, storage_of


def timed_out_candidate(*voters: int) -> RawNode:
    storage = storage_of(*voters)
    node = RawNode(config(), storage)
    node.campaign()
    drain(node, storage)
    for voter in voters[1:]:
        node.step(Message(MessageKind.PRE_VOTE_RESP, 1, voter, 1))
    drain(node, storage)
    assert node.role is Role.CANDIDATE
    while node.role is Role.CANDIDATE:
        node.tick()
    drain(node, storage)
    return node


def test_late_votes_count_once_and_apart_from_pre_votes() -> None:
    node = timed_out_candidate(1, 2, 3, 4, 5)
    for kind, voter, term in (
        (MessageKind.VOTE_RESP, 2, node.term),
        (MessageKind.VOTE_RESP, 2, node.term),
        (MessageKind.PRE_VOTE_RESP, 3, node.term + 1),
    ):
        node.step(Message(kind, 1, voter, term))
    node.step(Message(MessageKind.VOTE_RESP, 1, 5, node.term, reject=True))
    assert node.role is Role.PRE_CANDIDATE
    node.step(Message(MessageKind.VOTE_RESP, 1, 4, node.term))
    assert (node.role, node.term) == (Role.LEADER, 1)


def test_late_vote_does_not_count_once_the_term_has_had_a_leader() -> None:
    node = timed_out_candidate(1, 2, 3)
    node.step(Message(MessageKind.HEARTBEAT, 1, 3, node.term))
    node.campaign()
    node.step(Message(MessageKind.VOTE_RESP, 1, 2, node.term))
    assert node.role is Role.PRE_CANDIDATE


def test_wait_doubles_with_each_term_without_a_leader() -> None:
    backoff = ElectionBackoff(10, term=1)

    def skipped_ticks(term: int) -> int:
        skips = (backoff.skips_tick(term, has_leader=False, is_flushing=False) for _ in count())
        return next(tick for tick, is_skipped in enumerate(skips) if not is_skipped)

    assert [skipped_ticks(term) for term in (1, 2, 3, 4, 5, 6, 6)] == [0, 0, 10, 30, 70, 70, 0]
    assert backoff.skips_tick(6, has_leader=False, is_flushing=True)
    assert not backoff.skips_tick(6, has_leader=True, is_flushing=True)
    assert skipped_ticks(7) == 0


def test_leader_yields_only_to_voters_that_are_twice_as_fast() -> None:
    def yields_after(overtaken_after: int, flush_seconds: float = 0) -> int | None:
        stall = LeaderStall(5)
        for now in range(30):
            is_overtaken = now >= overtaken_after
            if stall.should_yield(0, now, flush_seconds=flush_seconds, is_overtaken=is_overtaken):
                return now
        return None

    assert [yields_after(seconds) for seconds in (0, 6, 20)] == [6, 13, None]
    assert yields_after(0, flush_seconds=3) == 2
