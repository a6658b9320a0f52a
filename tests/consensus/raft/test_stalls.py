"""What takes long costs no leader: a slow disk, a slow state machine, an event loop that stood."""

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

LONGEST = 2 * QUICK.election_ticks * QUICK.tick_seconds
"""Seconds after which any follower that hears nothing stands for election."""


@contextmanager
def held(monkeypatch: pytest.MonkeyPatch, call: str, node: int) -> Iterator[threading.Event]:
    """Each such call of one member's store waits for the event, which is set at the end."""
    release, real = threading.Event(), getattr(RaftStore, call)

    def wait(self: RaftStore, *args: object, **more: object) -> object:
        if self.identity.node_id == node:
            release.wait()
        return real(self, *args, **more)

    with monkeypatch.context() as planted:
        planted.setattr(RaftStore, call, wait)
        try:
            yield release
        finally:
            release.set()


async def outlast_an_election() -> None:
    """Twice as long as any follower waits for a leader. The time itself is the test."""
    await asyncio.sleep(2 * LONGEST)


async def test_a_leaders_slow_disk_costs_no_lead_and_no_read_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, options=replace(QUICK, stall_seconds=SECONDS)) as cluster:
        await cluster.request("before", "before", at=1)
        leader = await cluster.leader()
        term = cluster.engines[leader].status().term
        with held(monkeypatch, "save", leader) as release:
            write = start_task(cluster.request("during", "during", at=leader))
            await outlast_an_election()
            for follower in await cluster.followers():
                await cluster.engines[follower].read_index()
            assert not write.done()
            release.set()
            await write
        assert cluster.engines[leader].status().term == term


async def test_a_disk_that_hangs_costs_the_lead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, options=replace(QUICK, stall_seconds=0.1)) as cluster:
        await cluster.request("before", "before", at=1)
        old = await cluster.leader()
        other = next(engine for number, engine in cluster.engines.items() if number != old)
        with held(monkeypatch, "save", old):
            write = start_task(cluster.request("during", "during", at=old))
            async with asyncio.timeout(SECONDS):
                async for now in other.watch_status():
                    if now.leader not in (0, old):
                        break
        await write
        assert (await cluster.agree()).texts == ["before", "during"]


async def test_a_state_that_takes_long_to_encode_costs_no_leader(tmp_path: Path) -> None:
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


async def test_an_event_loop_that_stood_still_costs_no_leader(tmp_path: Path) -> None:
    """The ticks that were missed do not come at once."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        term = cluster.engines[leader].status().term
        for _ in range(5):
            time.sleep(2 * LONGEST)
            await cluster.request(f"{term}", "after", at=1)
        assert cluster.engines[leader].status().term == term
