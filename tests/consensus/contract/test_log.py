"""The replicated log: order, results, durability and linearizable reads."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.errors import BlixardError, Code
from tests.consensus.contract.clusters import Cluster
from tests.consensus.raft.state_machines import Recorder
from tests.support.tasks import start_task


async def test_new_log_is_empty_and_lists_its_members(cluster: Cluster) -> None:
    async with cluster.running() as members:
        first = members[0].engine
        assert await first.read_index() <= first.applied_index
        assert members[0].machine.entries == []
        assert cluster.names[0] in first.members()
        assert list(first.members()) == sorted(first.members())


async def test_proposals_of_a_member_are_applied_in_order(
    cluster: Cluster,
) -> None:
    payloads = [b"%d" % number for number in range(1500)]
    async with cluster.running() as members:
        for number, member in enumerate(members):
            results = await asyncio.gather(*map(member.engine.propose, payloads))
            assert results == list(enumerate(payloads, start=number * len(payloads) + 1))


async def test_all_members_apply_the_same_log_and_get_their_own_results(cluster: Cluster) -> None:
    async with cluster.running() as members:
        sent = [
            (member.engine, b"%d/%d" % (number, count))
            for count in range(200)
            for number, member in enumerate(members)
        ]
        results = await asyncio.gather(*(engine.propose(payload) for engine, payload in sent))
        for member in members:
            await member.engine.read_index()
            assert member.machine.entries == members[0].machine.entries
        log = members[0].machine.entries
        assert sorted(log) == sorted(payload for _, payload in sent)
        assert results == [(log.index(payload) + 1, payload) for _, payload in sent]


async def test_read_sees_writes_acknowledged_by_any_member(cluster: Cluster) -> None:
    async with cluster.running() as members:
        for number in range(30):
            writer, reader = members[number % len(members)], members[(number + 1) % len(members)]
            await writer.engine.propose(b"%d" % number)
            await reader.engine.read_index()
            assert reader.machine.entries[number] == b"%d" % number


async def test_log_survives_a_restart_of_all_members(cluster: Cluster) -> None:
    async with cluster.running() as members:
        for number, member in enumerate(members):
            await member.engine.propose(b"%d" % number)
        await members[0].engine.read_index()  # catch up with the other members' proposals
        before = members[0].machine.entries
    async with cluster.running() as members:
        for member in members:
            await member.engine.read_index()
            assert member.machine.entries == before
        assert await members[-1].engine.propose(b"next") == (len(before) + 1, b"next")


async def test_cancelled_proposal_is_still_applied(cluster: Cluster) -> None:
    async with cluster.running() as members:
        for member in members:
            await member.engine.read_index()
            before = len(member.machine.entries)
            proposals = [start_task(member.engine.propose(b"%d" % number)) for number in range(3)]
            await asyncio.sleep(0)
            for proposal in proposals:
                proposal.cancel()
            await member.wait_for_entries(before + 3)
            assert member.machine.entries[before:] == [b"0", b"1", b"2"]


async def test_empty_and_oversized_payloads_are_rejected(cluster: Cluster) -> None:
    async with cluster.running() as members:
        engine, largest = members[-1].engine, bytes(cluster.payload_bytes_max)
        assert await engine.propose(largest) == (1, largest)
        for wrong in (largest + b"x", b""):
            with pytest.raises(BlixardError) as caught:
                await engine.propose(wrong)
            assert caught.value.code is Code.INVALID_ARGUMENT
            assert caught.value.field == "payload"
        assert await engine.propose(b"small") == (2, b"small")


async def test_failure_to_apply_a_command_halts_the_node(cluster: Cluster) -> None:
    class Faulty(Recorder):
        def apply(self, index: int, payload: bytes) -> object:
            if payload == b"bad":
                raise KeyError("defect")
            return super().apply(index, payload)

    fatal: list[str] = []
    async with cluster.running(machine=Faulty, fatal=fatal) as members:
        engine = members[0].engine
        assert await engine.propose(b"good") == (1, b"good")
        with pytest.raises(BlixardError) as caught:
            await engine.propose(b"bad")
        assert caught.value.code is Code.INTERNAL
        with pytest.raises(BlixardError, match="halted"):
            await engine.propose(b"after")
        assert members[0].machine.entries == [b"good"]
    assert fatal
    assert all("failed to apply entry" in reason and "KeyError" in reason for reason in fatal)
