"""Agents follow three members over real sockets while members fail."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle
from blixard.consensus.raft.options import Options
from blixard.consensus.storage.raft.identity import change_role
from blixard.model.errors import BlixardError, Code
from tests.consensus.agent.hosts import MEMBERS, SECONDS, running
from tests.transport.grpc.peer.relay import Relay

AGENTS = (11, 12, 13)


async def test_agents_replicate_the_state_and_accept_proposals(tmp_path: Path) -> None:
    async with running(tmp_path, AGENTS) as hosts:
        texts = [f"text {number}" for number in range(40)]
        positions = await asyncio.gather(
            *(
                hosts.request(f"r{number}", text, at=(*MEMBERS, *AGENTS)[number % 6])
                for number, text in enumerate(texts)
            )
        )
        ledger = await hosts.agree()
        assert [ledger.texts[place] for place in positions] == texts
        # A request that is repeated on another node is not applied again.
        assert await hosts.request("r7", "other", at=AGENTS[0]) == positions[7]
        assert len((await hosts.agree()).texts) == len(texts)


async def test_read_on_an_agent_sees_acknowledged_writes(tmp_path: Path) -> None:
    async with running(tmp_path, AGENTS[:1]) as hosts:
        for number in range(20):
            at = MEMBERS[number % 3]
            await hosts.request(f"r{number}", str(number), at=at)
            await hosts.engine(AGENTS[0]).read_index()
            assert hosts.running[AGENTS[0]].machine.texts[-1] == str(number)


async def test_agent_switches_members_when_its_member_is_killed(tmp_path: Path) -> None:
    async with running(tmp_path, AGENTS) as hosts:
        await hosts.until(lambda: all(map(hosts.followed, AGENTS)))
        killed = hosts.followed(AGENTS[0])
        await hosts.request("before", "before", at=AGENTS[0])
        await hosts.kill(killed)
        assert await hosts.request("after", "after", at=AGENTS[0]) == 1
        assert hosts.followed(AGENTS[0]) != killed
        await hosts.start(killed)
        assert (await hosts.agree()).texts == ["before", "after"]


async def test_agent_leaves_an_unresponsive_member(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts, AsyncExitStack() as stack:
        relays = {
            number: await stack.enter_async_context(Relay(hosts.ports[number]))
            for number in MEMBERS
        }
        hosts.via = {number: relay.port for number, relay in relays.items()}
        await hosts.join(11)
        await hosts.until(lambda: hosts.followed(11) != 0)
        silent = hosts.followed(11)
        relays[silent].cut()
        await hosts.request("after", "after", at=next(n for n in MEMBERS if n != silent))
        await hosts.until(lambda: hosts.running[11].machine.texts == ["after"])
        assert hosts.followed(11) != silent


async def test_agent_leaves_a_member_that_is_unaware_of_its_removal(
    tmp_path: Path,
) -> None:
    async with running(tmp_path) as hosts:
        leader = await hosts.leader()
        removed, other = (number for number in MEMBERS if number != leader)
        await hosts.join(11, known=[removed])
        await hosts.until(lambda: hosts.followed(11) == removed)
        for op in (ConfChangeOp.ADD_LEARNER, ConfChangeOp.REMOVE):
            await hosts.engine(removed).read_index()  # wait for the previous change
            change = ConfChange(changes=(ConfChangeSingle(op, removed),))
            await hosts.engine(leader).change_configuration(change)
        assert hosts.engine(removed).status().leader == leader, "the member missed its removal"
        await hosts.request("after", "after", at=other)
        await hosts.until(lambda: hosts.running[11].machine.texts == ["after"])
        assert hosts.followed(11) != removed


@pytest.mark.slow
async def test_agent_that_is_far_behind_receives_a_snapshot(tmp_path: Path) -> None:
    options = Options(leader_wait_seconds=60, snapshot_entries=50)
    async with running(tmp_path, AGENTS, options) as hosts:
        await hosts.request("first", "first", at=11)
        await hosts.stop(11)
        at = hosts.running[1].machine.index
        for number in range(300):
            await hosts.request(f"r{number}", "x" * 200, at=1 + number % 3)
        for number in MEMBERS:
            await hosts.engine(number).snapshot()
            await hosts.engine(number).snapshot()
            store = hosts.engine(number)._store
            assert store is not None
            assert store.first_index() > at + 1
        await hosts.start(11)
        assert len((await hosts.agree()).texts) == 301
        await hosts.join(14)
        assert len((await hosts.agree()).texts) == 301


async def test_agent_starts_without_members_and_reports_the_error(tmp_path: Path) -> None:
    async with running(tmp_path, AGENTS[:1], Options(leader_wait_seconds=1)) as hosts:
        for number in range(30):
            await hosts.request(f"r{number}", str(number), at=11)
        await hosts.stop(11, *MEMBERS)
        await hosts.start(11)
        agent = hosts.running[11]
        assert len(agent.machine.texts) == 30
        await hosts.until(
            lambda: "is not receiving updates from the cluster" in agent.engine.follow_error
        )
        for work in (agent.engine.read_index(), agent.engine.propose(b"r=x")):
            with pytest.raises(BlixardError) as caught:
                await work
            assert caught.value.code is Code.UNAVAILABLE
        await hosts.start(*MEMBERS)
        await hosts.request("r30", "30", at=11)
        assert agent.engine.follow_error == ""
        assert len((await hosts.agree()).texts) == 31


async def test_removed_agent_receives_no_more_updates(tmp_path: Path) -> None:
    async with running(tmp_path, AGENTS[:2]) as hosts:
        await hosts.request("one", "one", at=11)
        hosts.removed.add(11)
        for number in MEMBERS:
            await hosts.running[number].network.forget(11)
        await hosts.until(lambda: "a member of this cluster" in hosts.engine(11).follow_error)
        await hosts.request("two", "two", at=12)
        assert hosts.running[11].machine.texts == ["one"]


async def test_member_can_become_an_agent_and_a_member_again(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts:
        await hosts.request("one", "one", at=3)
        await hosts.stop(3)
        change_role(tmp_path / "3", agent=True)
        await hosts.start(3)
        await hosts.request("two", "two", at=3)
        await hosts.stop(3)
        change_role(tmp_path / "3", agent=False)
        await hosts.start(3)
        await hosts.kill(await hosts.leader())  # the next election needs node 3's vote
        async with asyncio.timeout(SECONDS):
            assert await hosts.request("three", "three", at=3) == 2
