"""A proposal is resolved, retried if it is certainly lost, or ends with an unknown outcome."""

from __future__ import annotations

import asyncio

import pytest

from blixard.consensus.core.messages import Entry
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.raft.proposals import Proposals
from blixard.model.errors import BlixardError, Code

LONG_WAIT = Options(leader_wait_seconds=1000)


def appended(proposals: Proposals, term: int, index: int, *payloads: bytes) -> list[asyncio.Future]:
    """Propose commands and mark them as appended to a leader's log."""
    results = [proposals.put(payload) for payload in payloads]
    proposals.mark_appended(LogPosition(term, index), proposals.take_batch())
    return results


async def test_each_proposal_gets_the_result_of_its_entry() -> None:
    proposals = Proposals(LONG_WAIT)
    first, second = appended(proposals, 2, 5, b"a", b"b")
    proposals.mark_applied(Entry(2, 5), "five")
    assert (first.result(), second.done()) == ("five", False)
    proposals.mark_applied(Entry(2, 6), "six")
    assert second.result() == "six"
    assert not proposals.has_pending


async def test_entry_of_a_later_term_requeues_lost_proposals() -> None:
    proposals = Proposals(LONG_WAIT)
    kept, lost, beyond = appended(proposals, 2, 5, b"kept", b"lost", b"beyond")
    proposals.mark_applied(Entry(2, 5), "kept")
    proposals.mark_applied(Entry(3, 6), None)
    assert kept.result() == "kept"
    assert not lost.done() and not beyond.done()
    again = proposals.take_batch()
    assert {proposal.payload for proposal in again} == {b"lost", b"beyond"}


async def test_lost_proposal_past_its_deadline_fails_as_retryable() -> None:
    proposals = Proposals(Options(leader_wait_seconds=-1))
    (lost,) = appended(proposals, 2, 5, b"lost")
    proposals.mark_applied(Entry(3, 5), None)
    error = lost.exception()
    assert isinstance(error, BlixardError) and not isinstance(error, OutcomeUnknown)
    assert (error.code, error.retry_after) == (Code.UNAVAILABLE, 1.0)


async def test_snapshot_that_covers_an_entry_leaves_its_outcome_unknown() -> None:
    proposals = Proposals(LONG_WAIT)
    (covered, after) = appended(proposals, 2, 5, b"covered", b"after")
    proposals.mark_restored(5, 2)
    assert isinstance(covered.exception(), OutcomeUnknown)
    proposals.mark_applied(Entry(2, 6), "six")
    assert after.result() == "six"
    (lost,) = appended(proposals, 2, 9, b"lost")
    proposals.mark_restored(8, 3)
    assert not lost.done()
    assert [proposal.payload for proposal in proposals.take_batch()] == [b"lost"]


@pytest.mark.parametrize(("term", "known"), [(2, True), (3, False)])
async def test_leader_response_can_arrive_after_the_entry(term: int, known: bool) -> None:
    proposals = Proposals(LONG_WAIT)
    result = proposals.put(b"a")
    batch = proposals.take_batch()
    proposals.begin_forward()
    proposals.mark_applied(Entry(term, 5), "five")
    proposals.mark_appended(LogPosition(2, 5), batch)
    proposals.end_forward()
    assert result.done() == known
    assert proposals.has_queued != known


async def test_expiry_distinguishes_appended_from_queued_proposals() -> None:
    proposals = Proposals(LONG_WAIT)
    (in_log,) = appended(proposals, 2, 5, b"in a log")
    queued = proposals.put(b"queued")
    proposals.expire(asyncio.get_running_loop().time())
    assert isinstance(in_log.exception(), OutcomeUnknown)
    error = queued.exception()
    assert isinstance(error, BlixardError) and error.retry_after
    assert not proposals.has_pending
