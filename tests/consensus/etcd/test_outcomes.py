"""Lost answers, late arrivals, and more than one who believes to be the appender."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any

import pytest

from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.errors import DatabaseFull
from tests.consensus.etcd.harness import Node, Work, check, lose_some_answers, make, running
from tests.support.clusters.etcd import Etcd


@pytest.fixture
def access(shared_etcd: Etcd) -> ClientConfig:
    return ClientConfig(endpoints=shared_etcd.endpoints)


async def lose_and_check(access: ClientConfig, directory: Path, seed: int, count: int) -> None:
    rng = random.Random(seed)
    nodes = [make(directory, name, access) for name in ("a", "b", "c")]
    async with running(*nodes):
        late = [task for node in nodes for task in [lose_some_answers(node, rng)]]
        work = Work(nodes)
        await work.some(count)
        await work.end()
        await asyncio.gather(*(task for tasks in late for task in tasks))
        await check(nodes, work.acknowledged)


async def test_commands_whose_answers_are_lost_are_in_the_log_once(
    access: ClientConfig, tmp_path: Path
) -> None:
    await lose_and_check(access, tmp_path, seed=1, count=150)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2, 8))
async def test_commands_whose_answers_are_lost_are_in_the_log_once_however_it_falls(
    access: ClientConfig, tmp_path: Path, seed: int
) -> None:
    await lose_and_check(access, tmp_path, seed=seed, count=400)


async def test_a_command_that_a_full_etcd_carried_out_is_not_called_refused(
    access: ClientConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When etcd does so depends on when it last wrote its file, so the answer is changed here."""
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
    return next(f"{one._lease:x}" for one in present if one.term is not None)


async def test_an_appender_that_lost_its_lease_appends_nothing_more(
    access: ClientConfig, shared_etcd: Etcd, tmp_path: Path
) -> None:
    nodes = [make(tmp_path, name, access) for name in ("a", "b")]
    async with running(*nodes):
        work = Work(nodes)
        for _ in range(6):
            await work.some()
            # The other one may be elected before this one hears of it: both go on proposing.
            await asyncio.to_thread(shared_etcd.ctl, "lease", "revoke", appenders_lease(nodes))
        await work.some()
        await work.end()
        await check(nodes, work.acknowledged)
