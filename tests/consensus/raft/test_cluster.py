"""Three engines in one process. Every acknowledged command is applied once on all of them."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Message,
    MessageKind,
)
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError, Code
from tests.consensus.raft.cluster import QUICK, SECONDS, Cluster, running
from tests.consensus.raft.state_machines import Ledger, assert_event_loop_responsive
from tests.support.tasks import start_task
from tests.support.waiting import until


def change(op: ConfChangeOp, node: int) -> ConfChange:
    return ConfChange(changes=(ConfChangeSingle(op, node),))


async def test_any_member_accepts_proposals_and_returns_their_results(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        results = await asyncio.gather(
            *(cluster.request(f"{n}", f"text {n}", at=1 + n % 3) for n in range(300))
        )
        assert sorted(results) == list(range(300))
        state = await cluster.agree()
        assert [state.texts[results[n]] for n in range(300)] == [f"text {n}" for n in range(300)]


async def test_read_on_any_member_sees_acknowledged_writes(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        for n in range(60):
            writer, reader = 1 + n % 3, 1 + n // 3 % 3
            result = await cluster.request(f"{n}", f"{n}", at=writer)
            await cluster.engines[reader].read_index()
            assert cluster.machines[reader].texts[result] == f"{n}"


async def crash_the_leader(cluster: Cluster) -> None:
    leader = await cluster.leader()
    await cluster.crash(leader)
    await cluster.leader()
    await cluster.start(leader)


async def isolate_the_leader(cluster: Cluster) -> None:
    leader = await cluster.leader()
    cluster.wires.isolate(leader)
    others = [engine for number, engine in cluster.engines.items() if number != leader]
    async with asyncio.timeout(SECONDS):
        async for status in others[0].watch_status():
            if status.leader not in (0, leader):
                break
    cluster.wires.heal()


async def transfer_leadership(cluster: Cluster) -> None:
    transferee = (await cluster.followers())[0]
    with suppress(BlixardError):
        await cluster.engines[await cluster.leader()].transfer_leadership(transferee)


async def restart_a_follower(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    await cluster.stop(follower)
    await cluster.start(follower)


async def drop_responses(cluster: Cluster) -> None:
    cluster.wires.drop_proposal_responses = True
    await asyncio.sleep(5 * QUICK.tick_seconds)
    cluster.wires.drop_proposal_responses = False


async def disturb_the_network(cluster: Cluster) -> None:
    cluster.wires.lossy = 0.3
    await asyncio.sleep(20 * QUICK.tick_seconds)
    cluster.wires.lossy = 0.0


@pytest.mark.parametrize(
    "fault",
    [
        crash_the_leader,
        isolate_the_leader,
        transfer_leadership,
        restart_a_follower,
        drop_responses,
        disturb_the_network,
    ],
)
async def test_requests_are_applied_once_under_faults(
    tmp_path: Path, fault: Callable[[Cluster], Awaitable[None]]
) -> None:
    async with running(tmp_path, options=replace(QUICK, snapshot_entries=100)) as cluster:
        acknowledged: dict[str, int] = {}
        done = asyncio.Event()

        async def client(number: int) -> None:
            count = 0
            while not done.is_set():
                request = f"{number}.{count}"
                acknowledged[request] = await cluster.request(
                    request, request, at=1 + (number + count) % 3
                )
                count += 1

        clients = [start_task(client(number)) for number in range(8)]
        for _ in range(3):
            await fault(cluster)
            seen = len(acknowledged)
            async with asyncio.timeout(SECONDS):
                while len(acknowledged) < seen + 50:
                    await asyncio.sleep(QUICK.tick_seconds)
        done.set()
        await asyncio.gather(*clients)
        state = await cluster.agree()
        assert sorted(state.texts) == sorted(acknowledged)
        assert all(state.texts[position] == request for request, position in acknowledged.items())


async def test_partitioned_leader_fails_reads_and_loses_uncommitted_writes(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, options=replace(QUICK, leader_wait_seconds=1)) as cluster:
        old = await cluster.leader()
        cluster.wires.isolate(old)
        write = start_task(cluster.engines[old].propose(b"lost=lost"))
        read = start_task(cluster.engines[old].read_index())
        other = next(number for number in cluster.engines if number != old)
        await cluster.request("kept", "kept", at=other)
        with pytest.raises(BlixardError) as refused:
            await read
        assert refused.value.code is Code.UNAVAILABLE
        with pytest.raises(OutcomeUnknown):
            await write
        cluster.wires.heal()
        assert (await cluster.agree()).texts == ["kept"]


async def test_members_can_be_added_and_removed(tmp_path: Path) -> None:
    async with running(tmp_path, (1,)) as cluster:
        await cluster.request("a", "a", at=1)
        for number in (2, 3):
            await cluster.join(number)
            leader = cluster.engines[1]
            await leader.change_configuration(change(ConfChangeOp.ADD_LEARNER, number))
            target = await leader.read_index()
            async with asyncio.timeout(SECONDS):
                while leader.member_progress()[number].matched < target:
                    await asyncio.sleep(QUICK.tick_seconds)
            assert (
                number
                in (
                    await leader.change_configuration(change(ConfChangeOp.ADD_VOTER, number))
                ).voters
            )
        await cluster.request("b", "b", at=3)
        assert (await cluster.agree()).texts == ["a", "b"]
        assert cluster.engines[3].members() == ("1", "2", "3")
        await cluster.engines[1].transfer_leadership(2)
        with pytest.raises(BlixardError, match="only the leader"):
            await cluster.engines[1].change_configuration(change(ConfChangeOp.REMOVE, 1))
        new = await cluster.leader()
        assert new == 2
        await cluster.engines[new].read_index()  # a new leader first commits an entry of its term
        now = await cluster.engines[new].change_configuration(change(ConfChangeOp.REMOVE, 1))
        assert now == ConfState(voters=(2, 3))
        await cluster.crash(1)
        await cluster.request("c", "c", at=3)
        assert (await cluster.agree()).texts == ["a", "b", "c"]


async def test_concurrent_configuration_change_is_a_conflict(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = cluster.engines[await cluster.leader()]
        await leader.read_index()  # a new leader first commits an entry of its term
        two = [
            start_task(leader.change_configuration(change(ConfChangeOp.ADD_LEARNER, number)))
            for number in (4, 5)
        ]
        first, second = await asyncio.gather(*two, return_exceptions=True)
        assert isinstance(first, ConfState)
        assert isinstance(second, BlixardError)
        assert second.code is Code.CONFLICT


async def test_cluster_survives_a_crash_of_all_members(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        for round_ in range(3):
            results = await asyncio.gather(
                *(cluster.request(f"{round_}.{n}", f"{n}", at=1 + n % 3) for n in range(20))
            )
            assert sorted(results) == list(range(20 * round_, 20 * round_ + 20))
            for number in (1, 2, 3):
                await cluster.crash(number)
            await cluster.start(1, 2, 3)
        assert len((await cluster.agree()).texts) == 60


async def test_a_member_that_is_far_behind_gets_a_snapshot(tmp_path: Path) -> None:
    async with running(tmp_path, options=replace(QUICK, snapshot_entries=40)) as cluster:
        behind = (await cluster.followers())[0]
        await cluster.crash(behind)
        at = await cluster.leader()
        for n in range(300):
            await cluster.request(f"{n}", "x" * 100, at=at)
        assert cluster.wires.snapshots == 0
        await cluster.start(behind)
        state = await cluster.agree()
        assert len(state.texts) == 300
        await until(lambda: cluster.wires.snapshots >= 1)  # the sender may finish last
        await cluster.stop(behind)
        await cluster.start(behind)
        await cluster.request("after", "after", at=behind)
        assert (await cluster.agree()).texts[-1] == "after"


async def test_a_snapshot_is_acknowledged_once_the_state_is_restored(tmp_path: Path) -> None:
    options = replace(QUICK, snapshot_entries=40)
    acknowledged: dict[int, int] = {}
    loop = asyncio.get_running_loop()

    class Watched(Ledger):
        def decode(self, data: bytes) -> bytes:
            assert_event_loop_responsive(loop)
            return super().decode(data)

        def restore(self, data: bytes, index: int) -> None:
            seen = [engine.member_progress().get(behind) for engine in cluster.engines.values()]
            acknowledged[index] = max(item.matched for item in seen if item is not None)
            super().restore(data, index)

    async with running(tmp_path, options=options, machine=Watched) as cluster:
        behind = (await cluster.followers())[0]
        await cluster.crash(behind)
        at = await cluster.leader()
        for n in range(300):
            await cluster.request(f"{n}", "x" * 100, at=at)
        await cluster.start(behind)
        await cluster.agree()
    assert acknowledged
    assert all(matched < index for index, matched in acknowledged.items())


async def test_one_snapshot_suffices_when_newer_ones_are_taken_during_the_transfer(
    tmp_path: Path,
) -> None:
    steady = replace(QUICK, tick_seconds=0.2)  # a new leader would send a second snapshot
    async with running(tmp_path, options=steady) as cluster:
        behind = (await cluster.followers())[0]
        await cluster.crash(behind)
        at = await cluster.leader()

        async def write_and_snapshot() -> None:
            for _ in range(4):
                for _ in range(50):
                    await cluster.engines[at].propose(b"%d=%d" % (number := next(numbers), number))
                await cluster.engines[at].snapshot()
            made.set()

        numbers, made = itertools.count(), asyncio.Event()
        await write_and_snapshot()
        made.clear()
        cluster.wires.during_snapshot = write_and_snapshot
        await cluster.start(behind)
        async with asyncio.timeout(SECONDS):
            await made.wait()
        await cluster.agree()
        await until(lambda: cluster.wires.snapshots >= 1)  # the sender may finish last
        assert cluster.wires.snapshots == 1
        # Compaction resumes once the member has caught up.
        await write_and_snapshot()
        store = cluster.engines[at]._store
        assert store is not None and store.first_index() > store.last_index() - 100


async def test_member_can_stop_while_receiving_a_snapshot(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        behind = (await cluster.followers())[0]
        await cluster.crash(behind)
        at = await cluster.leader()
        for n in range(50):
            await cluster.request(f"{n}", "x", at=at)
        for n in range(3):
            await cluster.engines[at].snapshot()
            await cluster.request(f"last {n}", "x", at=at)
        stopped = asyncio.Event()

        async def stop() -> None:
            cluster.wires.during_snapshot = None
            await cluster.stop(behind)
            stopped.set()

        cluster.wires.during_snapshot = stop
        await cluster.start(behind)
        async with asyncio.timeout(SECONDS):
            await stopped.wait()
        await cluster.start(behind)
        await cluster.agree()


async def test_confirmed_read_fails_when_the_leader_is_lost_before_the_entry_arrives(
    tmp_path: Path,
) -> None:
    class DropsAppends:
        """Passes on heartbeats and the read index, but drops appends."""

        def __init__(self, engine: Inbox) -> None:
            self._engine = engine

        def __getattr__(self, name: str) -> Any:
            return getattr(self._engine, name)

        def receive(self, sender: int, messages: Sequence[Message]) -> None:
            passed = [item for item in messages if item.kind is not MessageKind.APP]
            self._engine.receive(sender, passed)
            if any(item.kind is MessageKind.READ_INDEX_RESP for item in passed):
                cluster.wires.isolate(behind)

    async with running(tmp_path, options=replace(QUICK, leader_wait_seconds=0.5)) as cluster:
        behind = (await cluster.followers())[0]
        await cluster.agree()
        cluster.wires.inboxes[behind] = cast("Inbox", DropsAppends(cluster.engines[behind]))
        await cluster.request("1", "x", at=await cluster.leader())
        async with asyncio.timeout(SECONDS):
            with pytest.raises(BlixardError, match="cannot reach a leader") as caught:
                await cluster.engines[behind].read_index()
        assert caught.value.code is Code.UNAVAILABLE
        cluster.wires.heal()
