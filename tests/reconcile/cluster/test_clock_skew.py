"""Detecting a wrong clock, and the behaviour of a node whose clock is wrong."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from rpds import HashTrieMap

from blixard.consensus.core.messages import ConfState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.reconcile.cluster import clock_loop
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.clock_skew import (
    READING_TTL_SECONDS,
    TOLERANCE_MS,
    Clocks,
    quorum_time_ms,
)
from blixard.reconcile.cluster.leadership_transfer import LeadershipTransfer
from blixard.state.cluster import ClusterState
from tests.support.memory_members import MemoryLog, MemoryMember

HOUR = 3_600_000
START = 10_000 * 24 * HOUR


class SimulatedTime:
    """Elapsed time, and the offset of each member's clock."""

    def __init__(self, *ahead_ms: int) -> None:
        self.seconds = 1000.0
        self.ahead_ms = dict(enumerate(ahead_ms, start=1))

    def clock_ms(self, member: int) -> int:
        return START + int(self.seconds * 1000) + self.ahead_ms[member]

    def clocks(self, local: int = 1) -> Clocks:
        return Clocks(
            f"n{local}",
            lambda: self.clock_ms(local),
            monotonic=lambda: self.seconds,
            voters=lambda: tuple(self.ahead_ms),
            local_id=lambda: local,
        )

    def record_readings(self, clocks: Clocks, *members: int) -> None:
        for member in members:
            clocks.record_reading(member, self.clock_ms(member), self.seconds)


@pytest.mark.parametrize(
    ("readings", "voters", "agreed"),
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
def test_quorum_time_needs_agreement_of_a_quorum(
    readings: tuple[int, ...], voters: int, agreed: int | None
) -> None:
    assert quorum_time_ms(readings, voters) == agreed
    assert quorum_time_ms(reversed(readings), voters) == agreed


def test_node_that_differs_from_the_quorum_is_skewed_and_uses_the_quorum_time() -> None:
    times = SimulatedTime(6 * HOUR, 0, 1000)
    clocks = times.clocks()
    assert clocks.skew_error == ""
    times.record_readings(clocks, 2)
    assert clocks.skew_error == "", "two differing clocks are not a quorum"
    assert not clocks.is_certain
    times.record_readings(clocks, 3)
    assert "n1 is 6 h ahead of a quorum of voters" in clocks.skew_error
    assert abs(clocks.now_ms() - times.clock_ms(2)) <= 1000
    assert [clocks.is_skewed(member) for member in (1, 2, 3)] == [True, False, False]
    correct = times.clocks(2)
    times.record_readings(correct, 1, 3)
    assert (correct.skew_error, correct.now_ms()) == ("", times.clock_ms(2))
    assert correct.is_skewed(1)
    assert correct.ahead_ms(1) == 6 * HOUR - 1000, (
        "the quorum time is the median of the agreeing clocks"
    )


def test_corrected_clock_is_accepted_without_new_readings() -> None:
    times = SimulatedTime(-6 * HOUR, 0, 0)
    clocks = times.clocks()
    times.record_readings(clocks, 2, 3)
    assert "6 h behind" in clocks.skew_error
    times.ahead_ms[1] = 0
    assert clocks.skew_error == ""


def test_offsets_within_the_tolerance_are_not_skew() -> None:
    times = SimulatedTime(TOLERANCE_MS, 0, -2000)
    clocks = times.clocks()
    times.record_readings(clocks, 2, 3)
    assert (clocks.skew_error, clocks.now_ms()) == ("", times.clock_ms(1))
    assert [clocks.ahead_ms(member) for member in (1, 2, 3)] == [TOLERANCE_MS, 0, -2000]
    assert not any(map(clocks.is_skewed, (1, 2, 3)))


def test_with_two_voters_neither_is_skewed_and_both_times_are_accepted() -> None:
    times = SimulatedTime(0, 6 * HOUR)
    clocks = times.clocks()
    times.record_readings(clocks, 2)
    assert clocks.skew_error == ""
    assert not clocks.is_skewed(2)
    assert clocks.ahead_ms(2) == 6 * HOUR
    assert clocks.acceptable_times_ms() == (times.clock_ms(1), times.clock_ms(2))
    assert clocks.is_certain


def test_reading_expires_after_its_ttl() -> None:
    times = SimulatedTime(6 * HOUR, 0, 0)
    clocks = times.clocks()
    times.record_readings(clocks, 2, 3)
    times.seconds += READING_TTL_SECONDS
    assert clocks.skew_error
    times.seconds += 1
    assert clocks.skew_error == ""
    assert clocks.ahead_ms(2) is None


def test_state_age_advances_with_local_and_replicated_time() -> None:
    times = SimulatedTime(0)
    clocks = times.clocks()
    assert clocks.age_ms(0) == 0, "the age starts at the first call"
    times.seconds += 60
    times.ahead_ms[1] = 6 * HOUR
    assert clocks.age_ms(0) == 60_000
    assert clocks.age_ms(100_000) == 100_000
    times.seconds += 1
    assert clocks.age_ms(100_000) == 101_000


def test_results_are_kept_longer_while_two_clocks_differ() -> None:
    times = SimulatedTime(0, HOUR)
    clocks = times.clocks()
    clocks.age_ms(0)
    times.seconds += 3600
    times.record_readings(clocks, 2)
    assert clocks.age_ms(0) == 0
    times.seconds += 60
    assert clocks.age_ms(0) == 60_000


class Loops:
    """A clock loop for each voter, on a shared log."""

    def __init__(self, times: SimulatedTime, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(clock_loop, "POLL_SECONDS", 0.01)
        self.times, self.log = times, MemoryLog()
        members = {
            f"n{number}": MemberRecord(name=f"n{number}", id=number, role=MemberRole.VOTER)
            for number in times.ahead_ms
        }
        self.log.machine.state = ClusterState(cluster_id="c", members=HashTrieMap(members))
        self.log.configuration = ConfState(voters=tuple(times.ahead_ms))
        self.unreachable: set[int] = set()
        self.defects: list[BaseException] = []
        self.clocks = {member.id: times.clocks(member.id) for member in members.values()}
        self.loops = [self._loop(member) for member in members.values()]

    def _loop(self, member: MemberRecord) -> ClockLoop:
        async def read_clock(other: MemberRecord) -> int:
            if other.id in self.unreachable:
                raise BlixardError(Code.UNAVAILABLE, "cannot be reached")
            return self.times.clock_ms(other.id)

        membership, clocks = MemoryMember(self.log, member.id), self.clocks[member.id]
        leadership = LeadershipTransfer(
            state=lambda: self.log.state, membership=membership, clocks=clocks
        )
        ports = ClockPorts(
            node=member.name,
            clocks=clocks,
            state=lambda: self.log.state,
            read_clock=read_clock,
            membership=membership,
            on_polled=leadership.transfer_if_better,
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


async def test_skewed_leader_transfers_leadership_to_a_node_with_a_correct_clock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loops = Loops(SimulatedTime(6 * HOUR, 6 * HOUR, 0, 0, 0), monkeypatch)
    await loops.run(lambda: loops.log.leader == 5)
    assert [bool(clocks.skew_error) for clocks in loops.clocks.values()] == [
        True,
        True,
        *3 * [False],
    ]
    loops.log.down = {5}
    loops.log.lead(1)
    await loops.run(lambda: loops.log.leader == 4)


async def test_leader_of_two_voters_keeps_its_leadership(monkeypatch: pytest.MonkeyPatch) -> None:
    loops = Loops(SimulatedTime(6 * HOUR, 0), monkeypatch)
    await loops.run(lambda: loops.clocks[1].ahead_ms(2) == -6 * HOUR)
    assert loops.log.leader == 1


async def test_unreachable_member_does_not_block_skew_detection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loops = Loops(SimulatedTime(6 * HOUR, 0, 0, 0, 0), monkeypatch)
    loops.unreachable = {2}
    await loops.run(lambda: loops.log.leader == 5)
    assert loops.clocks[1].ahead_ms(2) is None


@pytest.mark.parametrize(
    ("ahead_ms", "record_readings", "trusted"),
    [
        ((0,), (), True),
        ((0, 0, 6 * HOUR), (2, 3), True),
        ((0, 0, 0), (2,), True),
        ((6 * HOUR, 0, 0), (2, 3), False),
        ((6 * HOUR, 0), (2,), False),
        ((6 * HOUR, 0, 0), (), False),
    ],
    ids=["single node", "peer is wrong", "one is down", "outvoted", "two disagree", "no readings"],
)
def test_guests_get_the_time_only_from_a_confirmed_clock(
    ahead_ms: tuple[int, ...], record_readings: tuple[int, ...], trusted: bool
) -> None:
    times = SimulatedTime(*ahead_ms)
    clocks = times.clocks()
    times.record_readings(clocks, *record_readings)
    assert clocks.is_trusted is trusted
