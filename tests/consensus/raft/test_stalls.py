"""A slow disk, a slow state machine or a stalled event loop does not cause an election."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.raft.cluster import QUICK, SECONDS, running
from tests.consensus.raft.state_machines import Ledger
from tests.support.tasks import start_task

ELECTION_TIMEOUT_MAX = 2 * QUICK.election_ticks * QUICK.tick_seconds
"""Seconds after which every follower without heartbeats has started an election."""


@contextmanager
def blocked_store_call(
    monkeypatch: pytest.MonkeyPatch, call: str, node: int
) -> Iterator[threading.Event]:
    """Block the method `call` of one member's store until the event is set."""
    release, real = threading.Event(), getattr(RaftStore, call)

    def wait(self: RaftStore, *args: object, **kwargs: object) -> object:
        if self.identity.node_id == node:
            release.wait()
        return real(self, *args, **kwargs)

    with monkeypatch.context() as planted:
        planted.setattr(RaftStore, call, wait)
        try:
            yield release
        finally:
            release.set()


async def outlast_an_election() -> None:
    """Sleep for twice the longest election timeout."""
    await asyncio.sleep(2 * ELECTION_TIMEOUT_MAX)


async def test_slow_leader_disk_keeps_the_leader_and_follower_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, options=replace(QUICK, stall_seconds=SECONDS)) as cluster:
        await cluster.request("before", "before", at=1)
        leader = await cluster.leader()
        term = cluster.engines[leader].status().term
        with blocked_store_call(monkeypatch, "save", leader) as release:
            write = start_task(cluster.request("during", "during", at=leader))
            await outlast_an_election()
            for follower in await cluster.followers():
                await cluster.engines[follower].read_index()
            assert not write.done()
            release.set()
            await write
        assert cluster.engines[leader].status().term == term


async def test_hung_leader_disk_causes_an_election(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, options=replace(QUICK, stall_seconds=0.1)) as cluster:
        await cluster.request("before", "before", at=1)
        old = await cluster.leader()
        other = next(engine for number, engine in cluster.engines.items() if number != old)
        with blocked_store_call(monkeypatch, "save", old):
            write = start_task(cluster.request("during", "during", at=old))
            async with asyncio.timeout(SECONDS):
                async for now in other.watch_status():
                    if now.leader not in (0, old):
                        break
        await write
        assert (await cluster.agree()).texts == ["before", "during"]


async def test_slow_snapshot_encoding_causes_no_election(tmp_path: Path) -> None:
    release = threading.Event()

    class Large(Ledger):
        def snapshot(self) -> Iterator[bytes]:
            release.wait()
            yield from super().snapshot()

    async with running(tmp_path, machine=Large) as cluster:
        leader = cluster.engines[await cluster.leader()]
        term = leader.status().term
        await cluster.request("before", "before", at=1)
        snapshot = start_task(leader.snapshot())
        try:
            await outlast_an_election()
            await cluster.request("during", "during", at=1)
            assert not snapshot.done()
        finally:
            release.set()
        await snapshot
        assert leader.status().is_leader
        assert leader.status().term == term


async def test_stalled_event_loop_causes_no_election(tmp_path: Path) -> None:
    """Missed ticks must not be delivered in a burst."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        term = cluster.engines[leader].status().term
        for _ in range(5):
            time.sleep(2 * ELECTION_TIMEOUT_MAX)
            await cluster.request(f"{term}", "after", at=1)
        assert cluster.engines[leader].status().term == term
