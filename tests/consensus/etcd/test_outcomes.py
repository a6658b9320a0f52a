"""Lost responses, delayed transactions and competing appenders."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any

import pytest

from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.errors import DatabaseFull
from tests.consensus.etcd.harness import Node, Workload, check, drop_some_responses, make, running
from tests.support.clusters.etcd import Etcd


@pytest.fixture
def access(shared_etcd: Etcd) -> ClientConfig:
    return ClientConfig(endpoints=shared_etcd.endpoints)


async def lose_and_check(access: ClientConfig, directory: Path, seed: int, count: int) -> None:
    rng = random.Random(seed)
    nodes = [make(directory, name, access) for name in ("a", "b", "c")]
    async with running(*nodes):
        late = [task for node in nodes for task in [drop_some_responses(node, rng)]]
        work = Workload(nodes)
        await work.wait_for_acks(count)
        await work.end()
        await asyncio.gather(*(task for tasks in late for task in tasks))
        await check(nodes, work.acknowledged)


async def test_commands_with_lost_responses_are_appended_once(
    access: ClientConfig, tmp_path: Path
) -> None:
    await lose_and_check(access, tmp_path, seed=1, count=150)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2, 8))
async def test_commands_with_lost_responses_are_appended_once_for_more_seeds(
    access: ClientConfig, tmp_path: Path, seed: int
) -> None:
    await lose_and_check(access, tmp_path, seed=seed, count=400)


async def test_command_committed_by_a_full_etcd_is_not_reported_as_rejected(
    access: ClientConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error is injected, because real etcd's behaviour depends on when it last flushed."""
    commit = EtcdClient.commit

    async def filling(client: EtcdClient, *transaction: Any) -> None:
        monkeypatch.undo()
        await commit(client, *transaction)
        raise DatabaseFull("database space exceeded")

    nodes = [make(tmp_path, name, access) for name in ("appends", "offers")]
    async with running(*nodes):
        acknowledged = []
        for number, node in enumerate(nodes):
            acknowledged.append(await node.engine.propose(b"before %d" % number))
            monkeypatch.setattr(EtcdClient, "commit", filling)
            acknowledged.append(await node.engine.propose(b"filling %d" % number))
        await check(nodes, acknowledged)


def appenders_lease(nodes: list[Node]) -> str:
    members = [node.engine._member for node in nodes]
    present = [member._session for member in members if member is not None]
    return next(f"{session._lease:x}" for session in present if session.term is not None)


async def test_an_appender_that_lost_its_lease_appends_nothing_more(
    access: ClientConfig, shared_etcd: Etcd, tmp_path: Path
) -> None:
    nodes = [make(tmp_path, name, access) for name in ("a", "b")]
    async with running(*nodes):
        work = Workload(nodes)
        for _ in range(6):
            await work.wait_for_acks()
            # The other node can be elected before this node notices. Both keep proposing.
            await asyncio.to_thread(shared_etcd.ctl, "lease", "revoke", appenders_lease(nodes))
        await work.wait_for_acks()
        await work.end()
        await check(nodes, work.acknowledged)
