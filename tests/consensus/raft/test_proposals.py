"""What becomes of a proposal: answered, proposed again where it is surely lost, or not known."""

from __future__ import annotations

import asyncio

import pytest

from blixard.consensus.core.messages import Entry
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.raft.proposals import Proposals
from blixard.model.errors import BlixardError, Code

PATIENT = Options(leader_wait_seconds=1000)


def placed(proposals: Proposals, term: int, index: int, *payloads: bytes) -> list[asyncio.Future]:
    """Commands that were proposed, and are in a leader's log."""
    results = [proposals.put(payload) for payload in payloads]
    proposals.mark_appended(LogPosition(term, index), proposals.take_batch())
    return results


async def test_each_gets_the_result_of_its_own_entry() -> None:
    proposals = Proposals(PATIENT)
    first, second = placed(proposals, 2, 5, b"a", b"b")
    proposals.mark_applied(Entry(2, 5), "five")
    assert (first.result(), second.done()) == ("five", False)
    proposals.mark_applied(Entry(2, 6), "six")
    assert second.result() == "six"
    assert not proposals.has_pending


async def test_an_entry_of_a_later_term_shows_what_is_lost() -> None:
    proposals = Proposals(PATIENT)
    kept, lost, beyond = placed(proposals, 2, 5, b"kept", b"lost", b"beyond")
    proposals.mark_applied(Entry(2, 5), "kept")
    proposals.mark_applied(Entry(3, 6), None)
    assert kept.result() == "kept"
    assert not lost.done() and not beyond.done()
    again = proposals.take_batch()
    assert {proposal.payload for proposal in again} == {b"lost", b"beyond"}


async def test_who_has_waited_long_is_told_that_nothing_was_changed() -> None:
    proposals = Proposals(Options(leader_wait_seconds=-1))
    (lost,) = placed(proposals, 2, 5, b"lost")
    proposals.mark_applied(Entry(3, 5), None)
    error = lost.exception()
    assert isinstance(error, BlixardError) and not isinstance(error, OutcomeUnknown)
    assert (error.code, error.retry_after) == (Code.UNAVAILABLE, 1.0)


async def test_a_snapshot_that_jumps_over_an_entry_leaves_its_outcome_unknown() -> None:
    proposals = Proposals(PATIENT)
    (covered, after) = placed(proposals, 2, 5, b"covered", b"after")
    proposals.mark_restored(5, 2)
    assert isinstance(covered.exception(), OutcomeUnknown)
    proposals.mark_applied(Entry(2, 6), "six")
    assert after.result() == "six"
    (lost,) = placed(proposals, 2, 9, b"lost")
    proposals.mark_restored(8, 3)
    assert not lost.done()
    assert [proposal.payload for proposal in proposals.take_batch()] == [b"lost"]


@pytest.mark.parametrize(("term", "known"), [(2, True), (3, False)])
async def test_the_leaders_answer_may_come_after_the_entry(term: int, known: bool) -> None:
    proposals = Proposals(PATIENT)
    result = proposals.put(b"a")
    batch = proposals.take_batch()
    proposals.begin_forward()
    proposals.mark_applied(Entry(term, 5), "five")
    proposals.mark_appended(LogPosition(2, 5), batch)
    proposals.end_forward()
    assert result.done() == known
    assert proposals.has_queued != known


async def test_without_a_leader_each_is_told_what_is_known() -> None:
    proposals = Proposals(PATIENT)
    (in_a_log,) = placed(proposals, 2, 5, b"in a log")
    queued = proposals.put(b"queued")
    proposals.expire(asyncio.get_running_loop().time())
    assert isinstance(in_a_log.exception(), OutcomeUnknown)
    error = queued.exception()
    assert isinstance(error, BlixardError) and error.retry_after
    assert not proposals.has_pending
