"""Member loops on a shared log: the leader reconciles the Raft configuration with the records."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial

import pytest

from blixard.consensus.core.messages import ConfState
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.records import NodeRecord
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from tests.support.memory_members import MemoryLog, MemoryMember

VOTER, LEARNER = MemberRole.VOTER, MemberRole.LEARNER


class Members:
    """A shared log and a member loop for each of three nodes."""

    def __init__(self) -> None:
        self.log = MemoryLog()
        self.defects: list[BaseException] = []
        self.loops = {number: self.loop(number) for number in (1, 2, 3)}

    def loop(self, number: int, standby_addresses: tuple[str, ...] = ()) -> MemberLoop:
        name = f"n{number}"

        async def read_index() -> int:
            return self.log.applied.value

        ports = MemberPorts(
            node=name,
            address=f"{name}:7002",
            state=lambda: self.log.state,
            watch=self.log.applied.watch,
            read_index=read_index,
            propose=lambda body: self.log.propose(body, name),
            membership=MemoryMember(self.log, number),
            standby_addresses=standby_addresses,
        )
        return MemberLoop(ports, on_failure=self.defects.append)

    async def propose(self, *bodies: c.Body) -> None:
        for body in bodies:
            outcome = await self.log.propose(body)
            assert outcome.code is None, outcome

    async def bootstrap(self) -> None:
        await self.propose(c.Initialise(cluster_id="c", result_window_ms=1))
        await self.until(lambda: "n1" in self.log.state.members)

    async def join(self, number: int, role: MemberRole) -> None:
        token = EnrolmentRecord(
            id=f"t{number}",
            secret_sha256="",
            role=role,
            uses_left=1,
            created_at_ms=1,
            expires_at_ms=2,
        )
        member = MemberRecord(name=f"n{number}", id=number, role=role)
        admitted = c.AdmitMember(member=member, enrolment=token.id, level=c.FEATURE_LEVEL)
        await self.propose(c.CreateEnrolment(enrolment=token), admitted)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(60):
            while not condition():
                await asyncio.sleep(0.005)

    async def wait_for_configuration(
        self, voters: tuple[int, ...], learners: tuple[int, ...] = ()
    ) -> None:
        await self.log.until(lambda current: current == ConfState(voters, learners))


@pytest.fixture
async def members(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Members]:
    monkeypatch.setattr("blixard.reconcile.cluster.member_loop.POLL_SECONDS", 0.01)
    members = Members()
    for loop in members.loops.values():
        loop.start()
    yield members
    for loop in members.loops.values():
        await loop.close()
    assert not members.defects


async def test_nodes_join_one_at_a_time_and_record_their_addresses(members: Members) -> None:
    await members.bootstrap()
    await members.join(2, VOTER)
    await members.join(3, LEARNER)
    await members.wait_for_configuration((1, 2), (3,))
    state = members.log.state
    await members.until(
        lambda: all(member.address for member in members.log.state.members.values())
    )
    assert state.members["n1"].role is VOTER
    # No step removed a node from the configuration.
    nodes = [{*member.voters, *member.learners} for member in members.log.history]
    assert nodes == sorted(nodes, key=len)


async def test_demoted_leader_transfers_leadership_and_its_successor_continues(
    members: Members,
) -> None:
    await members.bootstrap()
    await members.join(2, VOTER)
    await members.wait_for_configuration((1, 2))
    await members.propose(c.ChangeMember(name="n1", role=LEARNER))
    await members.wait_for_configuration((2,), (1,))
    assert members.log.leader == 2
    await members.propose(c.RemoveMember(name="n1", id=1))
    await members.wait_for_configuration((2,))


async def test_node_records_its_standby_addresses_after_each_restart(members: Members) -> None:
    await members.bootstrap()
    before = members.log.state.members["n1"]

    def is_recorded(standby: tuple[str, ...]) -> bool:
        return members.log.state.members["n1"].addresses[1:] == standby

    for standby in (("second:7002", "third:7002"), ("third:7002",), ()):
        await members.loops[1].close()
        members.loops[1] = members.loop(1, standby)
        members.loops[1].start()
        await members.until(partial(is_recorded, standby))
    assert members.log.state.members["n1"] == before


async def test_promotion_waits_for_an_unreachable_member(members: Members) -> None:
    await members.bootstrap()
    members.log.down = {2}
    await members.join(2, VOTER)
    await members.wait_for_configuration((1,), (2,))
    members.log.lead(0)
    members.log.down = set()
    members.log.lead(1)
    await members.wait_for_configuration((1, 2))


async def test_old_log_gets_the_newest_feature_level_once_its_node_supports_it(
    members: Members,
) -> None:
    command = c.Command(
        level=2, at_ms=1, proposer="n1", body=c.Initialise(cluster_id="c", result_window_ms=1)
    )
    members.log.machine.apply(1, c.encode(command))
    members.log.applied.advance(1)
    await members.propose(c.PutNode(node=NodeRecord(name="n1")))
    assert not members.log.state.members
    await members.propose(c.PutNode(node=NodeRecord(name="n1", level=c.FEATURE_LEVEL)))
    await members.until(lambda: "n1" in members.log.state.members)
    assert members.log.state.level == c.FEATURE_LEVEL
