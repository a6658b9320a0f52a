"""A single-node engine: ordering, group commit, rejections, restarts and waiting."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from blixard.consensus.ports import Consensus
from blixard.consensus.storage.record import PAYLOAD_BYTES_MAX
from blixard.model.errors import BlixardError, Code
from tests.consensus.raft.harness import held_syncs, make, running
from tests.consensus.raft.state_machines import Recorder
from tests.support.tasks import start_task
from tests.support.waiting import until

FIRST = 3
"""Index of the first command, after the bootstrap entry and the leader's empty entry."""


async def test_single_node_engine_implements_the_consensus_port(tmp_path: Path) -> None:
    async with running(tmp_path) as engine:
        port: Consensus = engine
        assert port.members() == ("node-1",)
        assert port.applied_index == FIRST - 1
        assert await port.read_index() == FIRST - 1


async def test_proposals_are_applied_in_order_and_return_their_results(
    tmp_path: Path,
) -> None:
    machine = Recorder()
    payloads = [f"{number}".encode() for number in range(1000)]
    async with running(tmp_path, machine, batch_entries=7) as engine:
        results = await asyncio.gather(*(engine.propose(payload) for payload in payloads))
        assert results == list(enumerate(payloads, start=1))
        assert machine.entries == payloads
        assert await engine.read_index() == engine.applied_index == FIRST + 999


async def test_entries_survive_a_restart_and_the_index_continues(tmp_path: Path) -> None:
    async with running(tmp_path) as engine:
        await engine.propose(b"one")
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        assert machine.entries == [b"one"]
        assert engine.applied_index == FIRST + 1  # a new term begins with an entry
        assert await engine.propose(b"two") == (2, b"two")


async def test_waiting_proposals_share_one_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            first = start_task(engine.propose(b"first"))
            await until(lambda: len(begun) == 1)
            waiting = [start_task(engine.propose(b"%d" % n)) for n in range(64)]
            await asyncio.sleep(0)
            release.set()
            await asyncio.gather(first, *waiting)
            assert len(begun) == 2


async def test_a_batch_is_bounded_in_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(tmp_path, batch_bytes=100) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            release.set()
            await asyncio.gather(*(engine.propose(b"x" * size) for size in (60, 40, 60, 500, 1)))
        assert len(begun) == 4  # batches: 60 + 40, 60, 500, 1


async def test_nothing_is_applied_or_acknowledged_before_the_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            proposal = start_task(engine.propose(b"one"))
            await until(lambda: len(begun) == 1)
            assert machine.entries == []
            assert not proposal.done()
            assert await engine.read_index() == FIRST - 1
            release.set()
            assert await proposal == (1, b"one")


async def test_a_cancelled_proposer_does_not_lose_the_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            first = start_task(engine.propose(b"being written"))
            await until(lambda: len(begun) == 1)
            second = start_task(engine.propose(b"queued"))
            await asyncio.sleep(0)
            first.cancel()
            second.cancel()
            release.set()
            await engine.wait_applied(FIRST + 1)
        assert machine.entries == [b"being written", b"queued"]
        assert await engine.propose(b"third") == (3, b"third")


@pytest.mark.parametrize("limit", [{"queue_entries": 3}, {"queue_bytes": 30}])
async def test_a_full_queue_refuses_and_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: dict[str, int]
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine, **limit) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            tasks = [start_task(engine.propose(b"x" * 10))]
            await until(lambda: len(begun) == 1)
            tasks += [start_task(engine.propose(b"x" * 10)) for _ in range(3)]
            await asyncio.sleep(0)
            with pytest.raises(BlixardError) as caught:
                await engine.propose(b"x" * 10)
            assert caught.value.code is Code.UNAVAILABLE
            assert caught.value.retry_after
            release.set()
            await asyncio.gather(*tasks)
        await engine.propose(b"x" * 10)
        assert len(machine.entries) == 5


async def test_a_payload_over_the_limit_is_refused(tmp_path: Path) -> None:
    async with running(tmp_path) as engine:
        with pytest.raises(BlixardError) as caught:
            await engine.propose(bytes(PAYLOAD_BYTES_MAX + 1))
        assert caught.value.code is Code.INVALID_ARGUMENT
        assert caught.value.field == "payload"


async def test_stop_finishes_accepted_proposals_and_rejects_new_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        with held_syncs(monkeypatch) as (release, begun):
            accepted = [start_task(engine.propose(b"0"))]
            await until(lambda: len(begun) == 1)
            accepted += [start_task(engine.propose(b"%d" % n)) for n in (1, 2)]
            await asyncio.sleep(0)
            stopping = start_task(engine.stop())
            await asyncio.sleep(0)
            with pytest.raises(BlixardError) as caught:
                await engine.propose(b"late")
            assert caught.value.code is Code.UNAVAILABLE
            release.set()
            await stopping
        assert [await task for task in accepted] == [(1, b"0"), (2, b"1"), (3, b"2")]
    for call in (engine.propose(b"x"), engine.read_index(), engine.snapshot()):
        with pytest.raises(BlixardError, match="stopped"):
            await call


async def test_a_second_engine_on_the_directory_is_refused(tmp_path: Path) -> None:
    async with running(tmp_path):
        with pytest.raises(BlixardError) as caught:
            async with running(tmp_path):
                pass
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert f"pid {os.getpid()}" in str(caught.value)


async def test_failed_start_releases_the_directory(tmp_path: Path) -> None:
    async with running(tmp_path) as engine:
        await engine.propose(b"one")

    class Refusing(Recorder):
        def apply(self, index: int, payload: bytes) -> object:
            raise RuntimeError("no")

    with pytest.raises(BlixardError, match=f"failed to apply entry {FIRST}") as caught:
        async with running(tmp_path, Refusing()):
            pass
    assert caught.value.code is Code.INTERNAL
    async with running(tmp_path) as engine:
        assert engine.applied_index > FIRST


async def test_cancelled_start_releases_the_directory(tmp_path: Path) -> None:
    engine = make(tmp_path, Recorder())
    starting = start_task(engine.start())
    await asyncio.sleep(0)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting
    async with running(tmp_path) as engine:
        await engine.propose(b"one")


async def test_unusable_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(BlixardError, match="cannot be used") as caught:
        async with running(tmp_path / "file" / "data"):
            pass
    assert caught.value.code is Code.FAILED_PRECONDITION


async def test_wait_applied_ends_when_the_entry_is_applied_or_the_engine_stops(
    tmp_path: Path,
) -> None:
    async with running(tmp_path) as engine:
        waiting = start_task(engine.wait_applied(FIRST + 1))
        await engine.propose(b"one")
        assert not waiting.done()
        await engine.propose(b"two")
        await waiting
        await engine.wait_applied(FIRST)
        never = start_task(engine.wait_applied(99))
        await asyncio.sleep(0)
    with pytest.raises(BlixardError, match="stop"):
        await never


async def test_watch_yields_the_latest_index_and_ends_on_stop(tmp_path: Path) -> None:
    async with running(tmp_path) as engine:
        watch = aiter(engine.watch())
        assert await anext(watch) == FIRST - 1
        for number in range(20):
            await engine.propose(b"%d" % number)
        assert await anext(watch) == FIRST + 19
        waiting = start_task(anext(watch))
        await engine.propose(b"more")
        assert await waiting == FIRST + 20
    assert [index async for index in watch] == []


async def test_group_commit_gives_64_clients_ten_times_the_throughput_of_one(
    tmp_path: Path,
) -> None:
    loop = asyncio.get_running_loop()
    async with running(tmp_path) as engine:

        async def rate(clients: int, each: int) -> float:
            async def client() -> None:
                for _ in range(each):
                    await engine.propose(b"x" * 300)

            began = loop.time()
            await asyncio.gather(*(client() for _ in range(clients)))
            return clients * each / (loop.time() - began)

        ratios = [await rate(64, 100) / await rate(1, 200) for _ in range(3)]
    assert max(ratios) >= 10
