"""Whose clock is wrong, and what a node with a wrong one does."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from rpds import HashTrieMap

from blixard.consensus.core.messages import ConfState
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord, MemberRole
from blixard.reconcile.cluster import clock_loop
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.clock_skew import (
    READING_TTL_SECONDS,
    TOLERANCE_MS,
    Clocks,
    quorum_time_ms,
)
from blixard.state.cluster import ClusterState
from tests.support.memory_members import MemoryLog, MemoryMember

HOUR = 3_600_000
START = 10_000 * 24 * HOUR


class Times:
    """The time that passes, and how far each member's clock is ahead."""

    def __init__(self, *ahead_ms: int) -> None:
        self.seconds = 1000.0
        self.ahead_ms = dict(enumerate(ahead_ms, start=1))

    def of(self, member: int) -> int:
        return START + int(self.seconds * 1000) + self.ahead_ms[member]

    def clocks(self, here: int = 1) -> Clocks:
        return Clocks(
            f"n{here}",
            lambda: self.of(here),
            monotonic=lambda: self.seconds,
            voters=lambda: tuple(self.ahead_ms),
            local_id=lambda: here,
        )

    def heard(self, clocks: Clocks, *members: int) -> None:
        for member in members:
            clocks.record_reading(member, self.of(member), self.seconds)


@pytest.mark.parametrize(
    ("known", "voters", "agreed"),
    [
        ((0,), 1, 0),
        ((0, 6 * HOUR), 2, None),
        ((0, 1000), 2, 1000),
        ((0, 6 * HOUR), 3, None),
        ((0, 6 * HOUR, 6 * HOUR), 3, 6 * HOUR),
        ((0, -HOUR, HOUR), 3, None),
        ((0, 1, 2, HOUR, HOUR), 5, 1),
        ((0, 1, HOUR, HOUR), 5, None),
        ((), 3, None),
    ],
)
def test_a_majority_of_the_voters_has_to_agree(
    known: tuple[int, ...], voters: int, agreed: int | None
) -> None:
    assert quorum_time_ms(known, voters) == agreed
    assert quorum_time_ms(reversed(known), voters) == agreed


def test_who_differs_from_the_majority_is_wrong_and_goes_by_its_time() -> None:
    times = Times(6 * HOUR, 0, 1000)
    clocks = times.clocks()
    assert clocks.skew_error == ""
    times.heard(clocks, 2)
    assert clocks.skew_error == "", "one against one"
    assert not clocks.is_certain
    times.heard(clocks, 3)
    assert "n1 is 6 h ahead of those of most voters" in clocks.skew_error
    assert abs(clocks.now_ms() - times.of(2)) <= 1000
    assert [clocks.is_skewed(member) for member in (1, 2, 3)] == [True, False, False]
    right = times.clocks(2)
    times.heard(right, 1, 3)
    assert (right.skew_error, right.now_ms()) == ("", times.of(2))
    assert right.is_skewed(1)
    assert right.ahead_ms(1) == 6 * HOUR - 1000, "of those that agree, the one in the middle counts"


def test_a_clock_that_is_set_right_is_right_without_asking_anybody() -> None:
    times = Times(-6 * HOUR, 0, 0)
    clocks = times.clocks()
    times.heard(clocks, 2, 3)
    assert "6 h behind" in clocks.skew_error
    times.ahead_ms[1] = 0
    assert clocks.skew_error == ""


def test_differences_within_the_tolerance_are_nobodys_fault() -> None:
    times = Times(TOLERANCE_MS, 0, -2000)
    clocks = times.clocks()
    times.heard(clocks, 2, 3)
    assert (clocks.skew_error, clocks.now_ms()) == ("", times.of(1))
    assert [clocks.ahead_ms(member) for member in (1, 2, 3)] == [TOLERANCE_MS, 0, -2000]
    assert not any(map(clocks.is_skewed, (1, 2, 3)))


def test_of_two_nobody_is_wrong_and_both_times_are_taken() -> None:
    times = Times(0, 6 * HOUR)
    clocks = times.clocks()
    times.heard(clocks, 2)
    assert clocks.skew_error == ""
    assert not clocks.is_skewed(2)
    assert clocks.ahead_ms(2) == 6 * HOUR
    assert clocks.acceptable_times_ms() == (times.of(1), times.of(2))
    assert clocks.is_certain


def test_a_member_that_says_nothing_is_believed_for_a_while() -> None:
    times = Times(6 * HOUR, 0, 0)
    clocks = times.clocks()
    times.heard(clocks, 2, 3)
    times.seconds += READING_TTL_SECONDS
    assert clocks.skew_error
    times.seconds += 1
    assert clocks.skew_error == ""
    assert clocks.ahead_ms(2) is None


def test_the_state_ages_with_the_time_that_passes_here_and_elsewhere() -> None:
    times = Times(0)
    clocks = times.clocks()
    assert clocks.age_ms(0) == 0, "what passed before the state's age was counted is not in it"
    times.seconds += 60
    times.ahead_ms[1] = 6 * HOUR
    assert clocks.age_ms(0) == 60_000
    assert clocks.age_ms(100_000) == 100_000
    times.seconds += 1
    assert clocks.age_ms(100_000) == 101_000


def test_results_are_kept_for_longer_while_two_clocks_differ() -> None:
    times = Times(0, HOUR)
    clocks = times.clocks()
    clocks.age_ms(0)
    times.seconds += 3600
    times.heard(clocks, 2)
    assert clocks.age_ms(0) == 0
    times.seconds += 60
    assert clocks.age_ms(0) == 60_000


class Loops:
    """The clock loops of three voters over one log."""

    def __init__(self, times: Times, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(clock_loop, "POLL_SECONDS", 0.01)
        self.times, self.log = times, MemoryLog()
        members = {
            f"n{number}": MemberRecord(name=f"n{number}", id=number, role=MemberRole.VOTER)
            for number in times.ahead_ms
        }
        self.log.machine.state = ClusterState(cluster_id="c", members=HashTrieMap(members))
        self.log.configuration = ConfState(voters=tuple(times.ahead_ms))
        self.silent: set[int] = set()
        self.defects: list[BaseException] = []
        self.clocks = {member.id: times.clocks(member.id) for member in members.values()}
        self.loops = [self._loop(member) for member in members.values()]

    def _loop(self, member: MemberRecord) -> ClockLoop:
        async def ask(other: MemberRecord) -> int:
            if other.id in self.silent:
                raise BlixardError(Code.UNAVAILABLE, "cannot be reached")
            return self.times.of(other.id)

        ports = ClockPorts(
            node=member.name,
            clocks=self.clocks[member.id],
            state=lambda: self.log.state,
            read_clock=ask,
            membership=MemoryMember(self.log, member.id),
        )
        return ClockLoop(ports, on_failure=self.defects.append)

    async def run(self, until: Callable[[], bool]) -> None:
        for loop in self.loops:
            loop.start()
        try:
            async with asyncio.timeout(60):
                while not until():
                    await asyncio.sleep(0.005)
        finally:
            for loop in self.loops:
                await loop.close()
        assert not self.defects


async def test_a_leader_with_a_wrong_clock_hands_over_to_one_whose_clock_is_right(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loops = Loops(Times(6 * HOUR, 6 * HOUR, 0, 0, 0), monkeypatch)
    await loops.run(lambda: loops.log.leader == 5)
    assert [bool(clocks.skew_error) for clocks in loops.clocks.values()] == [
        True,
        True,
        *3 * [False],
    ]
    loops.log.down = {5}
    loops.log.lead(1)
    await loops.run(lambda: loops.log.leader == 4)


async def test_of_two_the_leader_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    loops = Loops(Times(6 * HOUR, 0), monkeypatch)
    await loops.run(lambda: loops.clocks[1].ahead_ms(2) == -6 * HOUR)
    assert loops.log.leader == 1


async def test_a_member_that_cannot_be_asked_holds_up_nobody(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loops = Loops(Times(6 * HOUR, 0, 0, 0, 0), monkeypatch)
    loops.silent = {2}
    await loops.run(lambda: loops.log.leader == 5)
    assert loops.clocks[1].ahead_ms(2) is None


@pytest.mark.parametrize(
    ("ahead_ms", "heard", "trusted"),
    [
        ((0,), (), True),
        ((0, 0, 6 * HOUR), (2, 3), True),
        ((0, 0, 0), (2,), True),
        ((6 * HOUR, 0, 0), (2, 3), False),
        ((6 * HOUR, 0), (2,), False),
        ((6 * HOUR, 0, 0), (), False),
    ],
    ids=["alone", "another is wrong", "one is down", "outvoted", "two disagree", "nobody heard"],
)
def test_guests_get_the_time_only_from_a_confirmed_clock(
    ahead_ms: tuple[int, ...], heard: tuple[int, ...], trusted: bool
) -> None:
    times = Times(*ahead_ms)
    clocks = times.clocks()
    times.heard(clocks, *heard)
    assert clocks.is_trusted is trusted
