"""The member loop on real Raft engines: a cluster grows, loses its leader, and shrinks."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.records import NodeRecord, Outcome
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from blixard.state.machine import StateMachine
from tests.consensus.raft.cluster import SECONDS, Cluster
from tests.consensus.raft.network import Wire

VOTER, LEARNER = MemberRole.VOTER, MemberRole.LEARNER


class Hosts(Cluster):
    """Raft members that each run the cluster state machine and a member loop."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.states: dict[int, StateMachine] = {}
        self.loops: dict[int, MemberLoop] = {}
        self.defects: list[BaseException] = []

    async def start(self, *numbers: int) -> None:
        for number in numbers:
            machine = self.states[number] = StateMachine()
            engine = self.engines[number] = self.wires.inboxes[number] = RaftEngine(
                machine,
                Wire(self.wires, number),
                open_store=partial(RaftStore.open, self._root / str(number)),
                random=random.Random(number).randrange,
                options=self.options,
                on_fatal=self.fatal.append,
            )
            await engine.start()
            ports = MemberPorts(
                node=f"n{number}",
                address=f"n{number}:7002",
                state=lambda machine=machine: machine.state,  # type: ignore[misc]
                watch=engine.watch,
                read_index=engine.read_index,
                propose=partial(self.propose, at=number),
                membership=engine,
            )
            self.loops[number] = MemberLoop(ports, on_failure=self.defects.append)
            self.loops[number].start()

    async def crash(self, number: int) -> None:
        await self.loops.pop(number).close()
        await super().crash(number)

    async def close(self) -> None:
        for loop in self.loops.values():
            await loop.close()
        await super().close()
        assert not self.defects

    async def propose(self, body: c.Body, *, at: int) -> Outcome:
        state = self.states[at].state
        level = state.level if state.cluster_id else c.FEATURE_LEVEL
        command = c.Command(level=level, at_ms=1, proposer=f"n{at}", body=body)
        outcome = await self.engines[at].propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        return outcome

    async def commit(self, *bodies: c.Body) -> None:
        """Propose each command on the current leader, retrying while the leader is unavailable."""
        for body in bodies:
            async with asyncio.timeout(SECONDS):
                while True:
                    try:
                        outcome = await self.propose(body, at=await self.leader())
                    except BlixardError as error:
                        assert error.code is Code.UNAVAILABLE, error
                        continue
                    assert outcome.code is None, outcome
                    break

    async def admit(self, number: int, role: MemberRole) -> None:
        """Commit the commands of a join: create a token, then admit the member."""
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
        await self.commit(c.CreateEnrolment(enrolment=token), admitted)

    async def agree_on_state(self) -> None:
        """Wait until all members have applied the leader's entries."""
        async with asyncio.timeout(SECONDS):
            index = await self.engines[await self.leader()].read_index()
            for engine in self.engines.values():
                await engine.wait_applied(index)

    async def becomes(self, voters: tuple[int, ...], learners: tuple[int, ...] = ()) -> None:
        async with asyncio.timeout(SECONDS):
            engine = next(self.engines[number] for number in voters if number in self.engines)
            async for status in engine.watch_status():
                if status.configuration == ConfState(voters, learners):
                    return


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    hosts.found(1)
    await hosts.start(1)
    await hosts.commit(c.Initialise(cluster_id="c", result_window_ms=1000))
    async with asyncio.timeout(SECONDS):
        async for _ in hosts.engines[1].watch():
            if hosts.states[1].state.members:
                break
    yield hosts
    await hosts.close()


async def test_a_cluster_grows_loses_its_leader_and_shrinks(hosts: Hosts) -> None:
    for number in (2, 3):
        await hosts.admit(number, VOTER)
        await hosts.join(number)
    await hosts.becomes((1, 2, 3))

    # The leader dies while a fourth node joins. The next leader completes the join.
    await hosts.admit(4, VOTER)
    lost = await hosts.leader()
    await hosts.crash(lost)
    await hosts.join(4)
    survivors = tuple(number for number in (1, 2, 3) if number != lost)
    await hosts.becomes(tuple(sorted((*survivors, 4, lost))))

    # The lost node never returns.
    name = f"n{lost}"
    await hosts.commit(c.ChangeMember(name=name, role=LEARNER), c.RemoveMember(name=name, id=lost))
    await hosts.becomes((*survivors, 4))

    # Demote the leader itself.
    leader = await hosts.leader()
    await hosts.commit(c.ChangeMember(name=f"n{leader}", role=LEARNER))
    remaining = tuple(number for number in (*survivors, 4) if number != leader)
    await hosts.becomes(remaining, (leader,))
    assert await hosts.leader() in remaining


async def test_feature_level_is_refused_until_every_member_supports_it(hosts: Hosts) -> None:
    await hosts.admit(2, LEARNER)
    await hosts.join(2)
    await hosts.becomes((1,), (2,))
    record = NodeRecord(name="n1", level=c.FEATURE_LEVEL + 1)
    await hosts.propose(c.PutNode(node=record), at=1)
    refused = await hosts.propose(c.ActivateLevel(level=c.FEATURE_LEVEL + 1), at=1)
    assert refused.message.startswith(f"feature level {c.FEATURE_LEVEL + 1} is not supported by n2")
