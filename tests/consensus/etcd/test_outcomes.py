"""Lost responses, delayed transactions and competing appenders."""

from __future__ import annotations

import asyncio
import random
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.errors import DatabaseFull, LeaseLost
from blixard.consensus.etcd.layout import Layout, decode_json
from blixard.consensus.etcd.options import Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.sender import Sender
from blixard.consensus.etcd.session import AppenderTerm, LeaseSession
from tests.consensus.etcd.harness import Node, Workload, check, drop_some_responses, make, running
from tests.support.clusters.etcd import Etcd
from tests.support.tasks import start_task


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


async def appenders_lease(node: Node) -> str:
    """Ask etcd, because a node may not have noticed yet that it has lost the appender role."""
    (election,) = (await node.engine._client.get(node.engine._layout.appender)).items
    return f"{election.lease:x}"


async def test_an_appender_that_lost_its_lease_appends_nothing_more(
    access: ClientConfig, shared_etcd: Etcd, tmp_path: Path
) -> None:
    nodes = [make(tmp_path, name, access) for name in ("a", "b")]
    async with running(*nodes):
        work = Workload(nodes)
        for _ in range(6):
            await work.wait_for_acks()
            # The other node can be elected before this node notices. Both keep proposing.
            lease = await appenders_lease(nodes[0])
            await asyncio.to_thread(shared_etcd.ctl, "lease", "revoke", lease)
        await work.wait_for_acks()
        await work.end()
        await check(nodes, work.acknowledged)


async def test_a_new_appender_does_not_repeat_its_batch_that_the_previous_appender_appended(
    access: ClientConfig, tmp_path: Path
) -> None:
    layout, options = Layout(f"/test/{tmp_path}"), Options()
    client = EtcdClient(access, outage_seconds=options.outage_seconds)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        outboxes = {name: Outbox(name, options, lambda: None) for name in ("old", "new")}
        old, new = (
            Sender(client, layout, outbox, name=name, options=options)
            for name, outbox in outboxes.items()
        )
        elected = (await client.commit([], [m.put(layout.appender, b"")])).revision
        result = outboxes["new"].put(b"once")
        assert await new.step(None)
        old_term = AppenderTerm(elected)
        old_term.record_offer((await client.get(layout.offer_key("new"))).items[0])
        while await old.step(old_term):
            continue
        assert old_term.head is not None

        # The new appender applies its own entry while it reads the log's last index.
        new_term = AppenderTerm(elected)
        asyncio.get_running_loop().call_soon(outboxes["new"].resolve, 1, [1], old_term.head[1])
        while await new.step(new_term):
            continue

        assert await result == 1
        assert decode_json((await client.get(layout.head)).items[0], int) == 1


async def test_a_node_stops_while_it_handles_the_loss_of_its_lease(
    access: ClientConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running_tasks = asyncio.Event()

    async def lose_lease_when_cancelled(_: LeaseSession) -> None:
        running_tasks.set()
        try:
            await asyncio.Event().wait()
        finally:
            monkeypatch.undo()
            raise LeaseLost("planted: the loss coincides with the cancellation")

    monkeypatch.setattr(LeaseSession, "_keep_alive", lose_lease_when_cancelled)
    node = make(tmp_path, "a", access)
    async with running(node):
        await running_tasks.wait()
        stopped, _ = await asyncio.wait([start_task(node.engine.stop())], timeout=60)
        assert stopped
