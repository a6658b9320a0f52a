"""What etcd forgets, and what it has no room for."""

from __future__ import annotations

import asyncio
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from blixard.consensus.etcd.client_config import ClientConfig
from blixard.model.errors import BlixardError, Code
from tests.consensus.etcd.harness import Node, Work, check, make, running
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.network.response_dropping_proxy import response_dropping_proxy
from tests.support.tasks import start_task


def compact(server: Etcd) -> None:
    """Forget all history, and give the room back."""
    revision = server.ctl("get", "none", "-w", "json").partition('"revision":')[2]
    server.ctl("compact", revision.partition(",")[0].rstrip("}\n"), "--physical")
    server.ctl("defrag")


async def test_compaction_and_defragmentation_disturb_nobody(tmp_path: Path) -> None:
    with etcd(tmp_path) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Work(nodes)
            for node in nodes:
                await work.some()
                await node.engine.snapshot()
                await asyncio.to_thread(compact, server)
            await work.some()
            await work.end()
            await check(nodes, work.acknowledged)


async def test_who_was_away_for_longer_than_etcd_remembers_gets_the_snapshot(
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
                unheard = start_task(b.engine.propose(b"1"))
                await a.engine.wait_applied(2)  # it arrived, and only b does not know
                for number in range(2, 10):
                    await a.engine.propose(b"%d" % number)
                await a.engine.snapshot()
                await a.engine.propose(b"10")
                await asyncio.to_thread(compact, server)
                proxy.heal()
                await b.engine.wait_applied(11)
                assert b.machine.restored == [10]
                with pytest.raises(BlixardError, match="the command is in the log") as caught:
                    await unheard
                assert caught.value.code is Code.UNAVAILABLE
                assert await b.engine.propose(b"11") == (12, b"11")
                await check([a, b], [])


async def test_an_etcd_without_room_refuses_in_words_and_goes_on_when_it_has_some(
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
            # What is in the log stays until there is a snapshot, and that needs more room: so the
            # quota is raised, as etcd's handbook says.
            server.kill()
            server.flags = ("--quota-backend-bytes", str(64 << 20))
            server.start()
            await asyncio.to_thread(server.ctl, "alarm", "disarm")
            await node.engine.snapshot()
            await asyncio.to_thread(compact, server)
            acknowledged.append(await proposed_in_the_end(node, b"more"))
            await check([node], acknowledged)


async def proposed_in_the_end(node: Node, payload: bytes) -> object:
    while True:
        try:
            return await node.engine.propose(payload)
        except BlixardError as error:
            assert error.code is Code.UNAVAILABLE
            await asyncio.sleep(0.1)


async def test_an_etcd_that_was_put_back_to_an_earlier_state_halts_who_knows_better(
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
            assert "put back to an earlier state" in node.fatal[0]
        again = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints))
        async with running(again):
            assert again.machine.entries == [b"old"]
            assert await again.engine.propose(b"new") == (2, b"new")
