"""etcd members and Blixard nodes that are killed or frozen."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.directory import create
from blixard.consensus.storage.raft.identity import Identity
from blixard.model.errors import BlixardError, Code
from tests.consensus.contract.clusters import OnEtcd
from tests.consensus.etcd.harness import Workload, check, make, running
from tests.support.clusters.etcd import Etcd, etcd

ROOT = Path(__file__).parents[3]
MARKER = re.compile(rb"^[a-z]-\d{6}\.$", re.MULTILINE)


async def test_killing_etcd_during_appends_loses_nothing(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Workload(nodes)
            for _ in range(2):
                await work.wait_for_acks()
                server.kill()
                server.start()
            await work.wait_for_acks()
            await work.end()
            await check(nodes, work.acknowledged)


@pytest.mark.slow
async def test_minority_of_etcd_can_be_killed_or_frozen(tmp_path: Path) -> None:
    with etcd(tmp_path, members=3) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Workload(nodes)
            for member in range(3):
                await work.wait_for_acks()
                server.kill(member)
                await work.wait_for_acks()
                server.start(member)
                server.ctl("endpoint", "health")  # recover before the next fault
                server.freeze(member)
                await work.wait_for_acks()
                server.thaw(member)
                server.ctl("endpoint", "health")
            await work.end()
            await check(nodes, work.acknowledged)


async def test_etcd_outage_rejects_new_proposals_and_finishes_accepted_ones_later(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path) as server:
        node = make(tmp_path, "a", ClientConfig(endpoints=server.endpoints), outage_seconds=0.5)
        async with running(node):
            await node.engine.propose(b"one")
            server.kill()
            accepted = asyncio.ensure_future(node.engine.propose(b"two"))  # noqa: TID251
            await asyncio.sleep(0)
            with pytest.raises(BlixardError, match="etcd") as caught:
                while True:
                    await node.engine.read_index()
            assert caught.value.code is Code.UNAVAILABLE
            assert caught.value.retry_after
            with pytest.raises(BlixardError, match="has not responded for") as caught:
                while True:
                    await asyncio.wait_for(node.engine.propose(b"three"), 60)
            assert caught.value.code is Code.UNAVAILABLE
            server.start()
            assert await accepted == (2, b"two")
            assert await node.engine.propose(b"four") == (3, b"four")


def is_stopped(process: subprocess.Popen[bytes]) -> bool:
    status = Path(f"/proc/{process.pid}/stat").read_text()
    return status.rpartition(")")[2].split()[0] == "T"


@pytest.mark.slow
async def test_appender_frozen_past_its_lease_loses_and_duplicates_nothing(
    shared_etcd: Etcd, tmp_path: Path
) -> None:
    cluster = OnEtcd(tmp_path, shared_etcd.endpoints, f"/test/{tmp_path}")
    acks_file = tmp_path / "answers"
    with (
        acks_file.open("wb") as output,
        subprocess.Popen(cluster.writer("a"), cwd=ROOT, stdout=output) as process,
    ):

        async def wait_for_acks(count: int) -> None:
            while len(MARKER.findall(acks_file.read_bytes())) < count:
                assert process.poll() is None
                await asyncio.sleep(0.02)

        try:
            await wait_for_acks(50)
            async with cluster.running("b") as (b,):
                os.kill(process.pid, signal.SIGSTOP)
                while not is_stopped(process):
                    await asyncio.sleep(0.01)
                # This succeeds once etcd has expired the frozen node's lease.
                index, _ = await b.engine.propose(b"by b")  # type: ignore[misc]
                before = len(MARKER.findall(acks_file.read_bytes()))
                os.kill(process.pid, signal.SIGCONT)
                await wait_for_acks(before + 50)
                process.kill()
                process.wait()
                await b.engine.read_index()
                log = b.machine.entries
                assert log[index - 1] == b"by b"
                assert len(set(log)) == len(log)
                assert set(MARKER.findall(acks_file.read_bytes())) <= set(log)
        finally:
            process.kill()


async def test_duplicate_node_name_is_rejected(shared_etcd: Etcd, tmp_path: Path) -> None:
    access = ClientConfig(endpoints=shared_etcd.endpoints)
    node = make(tmp_path, "a", access)
    async with running(node):
        prefix = f"/test/{tmp_path}"
        cluster = OnEtcd(tmp_path / "elsewhere", access.endpoints, prefix, lease_seconds=1)
        create(tmp_path / "elsewhere" / "a", Identity(cluster_id="c", node_id=7, incarnation=1))
        other = cluster.engine("a", node.machine, pytest.fail)
        with pytest.raises(BlixardError, match="a node named a is already running on") as caught:
            await other.start()
        assert caught.value.code is Code.FAILED_PRECONDITION
        await node.engine.propose(b"undisturbed")
