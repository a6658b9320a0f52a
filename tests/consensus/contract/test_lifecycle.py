"""Starting, stopping, snapshots and waiting for an index."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.errors import BlixardError, Code
from tests.consensus.contract.clusters import Cluster
from tests.consensus.raft.state_machines import Recorder, assert_event_loop_responsive
from tests.support.tasks import start_task


@pytest.mark.parametrize("which", [0, -1])
async def test_stop_finishes_accepted_proposals_and_rejects_new_ones(
    cluster: Cluster, which: int
) -> None:
    async with cluster.running() as members:
        engine = members[which].engine
        await engine.propose(b"first")
        accepted = [start_task(engine.propose(b"%d" % number)) for number in range(100)]
        await asyncio.sleep(0)
        stopping = start_task(engine.stop())
        await asyncio.sleep(0)
        with pytest.raises(BlixardError) as caught:
            await engine.propose(b"late")
        assert caught.value.code is Code.UNAVAILABLE
        await stopping
        results = [await proposal for proposal in accepted]
        assert results == [(number + 2, b"%d" % number) for number in range(100)]
        for call in (engine.propose(b"x"), engine.read_index(), engine.snapshot()):
            with pytest.raises(BlixardError, match="stopped"):
                await call


async def test_start_fails_on_a_used_directory_or_a_started_engine(cluster: Cluster) -> None:
    async with cluster.running() as members:
        second = cluster.engine(cluster.names[0], Recorder(), pytest.fail)
        for engine in (second, members[0].engine):
            with pytest.raises(BlixardError) as caught:
                await engine.start()
            assert caught.value.code is Code.FAILED_PRECONDITION
        await members[0].engine.propose(b"still there")


async def test_wait_applied_ends_when_the_entry_is_applied_or_the_engine_stops(
    cluster: Cluster,
) -> None:
    async with cluster.running() as members:
        first, last = members[0].engine, members[-1].engine
        await first.propose(b"one")
        index = await last.read_index()
        await last.wait_applied(index)
        waiting = start_task(last.wait_applied(index + 1))
        await asyncio.sleep(0)
        assert not waiting.done()
        await first.propose(b"two")
        await waiting
        never = start_task(last.wait_applied(index + 99))
        await asyncio.sleep(0)
    with pytest.raises(BlixardError) as caught:
        await never
    assert caught.value.code is Code.UNAVAILABLE


async def test_watch_yields_the_latest_index_and_ends_on_stop(cluster: Cluster) -> None:
    async with cluster.running() as members:
        writer, watched = members[0].engine, members[-1]
        await writer.propose(b"first")
        await watched.engine.read_index()
        watch = aiter(watched.engine.watch())
        assert await anext(watch) == watched.engine.applied_index
        for number in range(20):
            await writer.propose(b"%d" % number)
        await watched.wait_for_entries(21)
        assert await anext(watch) == (seen := watched.engine.applied_index)
        waiting = start_task(anext(watch))
        await writer.propose(b"more")
        assert await waiting > seen
    async for index in watch:
        assert index > seen


class _Restored(Recorder):
    """Records the number of commands in each restored snapshot."""

    def __init__(self) -> None:
        super().__init__()
        self.restored: list[int] = []
        self.loop = asyncio.get_running_loop()

    def decode(self, data: bytes) -> bytes:
        assert_event_loop_responsive(self.loop)
        return super().decode(data)

    def restore(self, data: bytes, index: int) -> None:
        super().restore(data, index)
        self.restored.append(len(self.entries))


async def test_restart_restores_the_snapshot_and_replays_later_entries(cluster: Cluster) -> None:
    async with cluster.running() as members:
        await members[0].engine.snapshot()  # of the empty state
        for number in range(20):
            await members[0].engine.propose(b"%d" % number)
        await members[0].engine.snapshot()
        await members[0].engine.propose(b"after")
    async with cluster.running(machine=_Restored) as members:
        await members[0].engine.read_index()
        machine = members[0].machine
        assert isinstance(machine, _Restored)
        assert machine.restored == [20]
        assert machine.entries == [*(b"%d" % number for number in range(20)), b"after"]
        assert await members[0].engine.propose(b"next") == (22, b"next")


async def test_snapshots_and_proposals_run_concurrently(cluster: Cluster) -> None:
    async with cluster.running() as members:

        async def write(number: int) -> None:
            for count in range(50):
                await members[number].engine.propose(b"%d/%d" % (number, count))

        writers = asyncio.gather(*map(write, range(len(members))))
        while not writers.done():
            await asyncio.gather(*(member.engine.snapshot() for member in members))
        await writers
        await members[0].engine.read_index()  # catch up with the other writers
        before = members[0].machine.entries
        assert len(before) == 50 * len(members)
    async with cluster.running() as members:
        for member in members:
            await member.engine.read_index()
            assert member.machine.entries == before
