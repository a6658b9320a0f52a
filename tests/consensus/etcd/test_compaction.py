"""Compaction, space quota and restore of etcd."""

from __future__ import annotations

import asyncio
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from blixard.consensus.etcd.client_config import ClientConfig
from blixard.model.errors import BlixardError, Code
from tests.consensus.etcd.harness import Node, Workload, check, make, running
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.network.response_dropping_proxy import response_dropping_proxy
from tests.support.tasks import start_task


def compact(server: Etcd) -> None:
    """Discard all of etcd's history and reclaim the space."""
    revision = server.ctl("get", "none", "-w", "json").partition('"revision":')[2]
    server.ctl("compact", revision.partition(",")[0].rstrip("}\n"), "--physical")
    server.ctl("defrag")


async def test_compaction_and_defragmentation_do_not_disrupt_nodes(tmp_path: Path) -> None:
    with etcd(tmp_path) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Workload(nodes)
            for node in nodes:
                await work.wait_for_acks()
                await node.engine.snapshot()
                await asyncio.to_thread(compact, server)
            await work.wait_for_acks()
            await work.end()
            await check(nodes, work.acknowledged)


async def test_node_behind_the_compacted_revision_restores_the_snapshot(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path) as server:
        port = urlsplit(server.endpoints[0]).port
        assert port is not None
        async with response_dropping_proxy(port) as proxy:
            a = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints), lease_seconds=60)
            b = make(tmp_path, "b", ClientConfig(endpoints=(f"http://127.0.0.1:{proxy.port}",)))
            async with running(a, b):
                await b.engine.propose(b"0")
                proxy.drop_responses()
                unanswered = start_task(b.engine.propose(b"1"))
                await a.engine.wait_applied(2)  # committed, but b gets no response
                for number in range(2, 10):
                    await a.engine.propose(b"%d" % number)
                await a.engine.snapshot()
                await a.engine.propose(b"10")
                await asyncio.to_thread(compact, server)
                proxy.heal()
                await b.engine.wait_applied(11)
                assert b.machine.restored == [10]
                with pytest.raises(BlixardError, match="the command is in the log") as caught:
                    await unanswered
                assert caught.value.code is Code.UNAVAILABLE
                assert await b.engine.propose(b"11") == (12, b"11")
                await check([a, b], [])


async def test_full_etcd_rejects_proposals_until_space_is_available(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path, flags=("--quota-backend-bytes", str(8 << 20))) as server:
        node = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints))
        async with running(node):
            acknowledged = []
            with pytest.raises(BlixardError, match="etcdctl compact, defrag") as caught:
                while True:
                    payload = b"%0500000d" % len(acknowledged)
                    acknowledged.append(await node.engine.propose(payload))
            assert caught.value.code is Code.UNAVAILABLE
            with pytest.raises(BlixardError, match="the snapshot at entry"):
                await node.engine.snapshot()
            assert await node.engine.read_index() == len(acknowledged)
            # Entries stay until a snapshot covers them, and a snapshot needs more space. Raise the
            # quota, as etcd's documentation advises.
            server.kill()
            server.flags = ("--quota-backend-bytes", str(64 << 20))
            server.start()
            await asyncio.to_thread(server.ctl, "alarm", "disarm")
            await node.engine.snapshot()
            await asyncio.to_thread(compact, server)
            acknowledged.append(await propose_with_retry(node, b"more"))
            await check([node], acknowledged)


async def propose_with_retry(node: Node, payload: bytes) -> object:
    while True:
        try:
            return await node.engine.propose(payload)
        except BlixardError as error:
            assert error.code is Code.UNAVAILABLE
            await asyncio.sleep(0.1)


async def test_node_halts_when_etcd_is_restored_to_an_earlier_state(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path) as server:
        node = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints))
        async with running(node):
            await node.engine.propose(b"old")
            backup = tmp_path / "backup"
            await asyncio.to_thread(server.ctl, "snapshot", "save", str(backup))
            for _ in range(20):
                await node.engine.propose(b"lost")
            server.kill()
            server.restore(backup)
            server.start()
            with pytest.raises(BlixardError) as caught:
                await node.engine.wait_applied(99)
            assert caught.value.code is Code.INTERNAL
            assert "restored to an earlier state" in node.fatal[0]
        again = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints))
        async with running(again):
            assert again.machine.entries == [b"old"]
            assert await again.engine.propose(b"new") == (2, b"new")
