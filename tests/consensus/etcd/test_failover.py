"""Members of etcd that end or freeze, and nodes that do."""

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
from tests.consensus.etcd.harness import Work, check, make, running
from tests.support.clusters.etcd import Etcd, etcd

ROOT = Path(__file__).parents[3]
MARKER = re.compile(rb"^[a-z]-\d{6}\.$", re.MULTILINE)


async def test_an_etcd_that_is_killed_in_the_middle_of_appends_loses_nothing(
    tmp_path: Path,
) -> None:
    with etcd(tmp_path) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Work(nodes)
            for _ in range(2):
                await work.some()
                server.kill()
                server.start()
            await work.some()
            await work.end()
            await check(nodes, work.acknowledged)


@pytest.mark.slow
async def test_a_minority_of_etcd_may_end_or_freeze(tmp_path: Path) -> None:
    with etcd(tmp_path, members=3) as server:
        nodes = [
            make(tmp_path, name, ClientConfig(endpoints=server.endpoints)) for name in ("a", "b")
        ]
        async with running(*nodes):
            work = Work(nodes)
            for member in range(3):
                await work.some()
                server.kill(member)
                await work.some()
                server.start(member)
                server.ctl("endpoint", "health")  # before the next one goes
                server.freeze(member)
                await work.some()
                server.thaw(member)
                server.ctl("endpoint", "health")
            await work.end()
            await check(nodes, work.acknowledged)


async def test_without_etcd_new_work_is_refused_and_accepted_work_is_finished_later(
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
            with pytest.raises(BlixardError, match="has not answered for") as caught:
                while True:
                    await asyncio.wait_for(node.engine.propose(b"three"), 60)
            assert caught.value.code is Code.UNAVAILABLE
            server.start()
            assert await accepted == (2, b"two")
            assert await node.engine.propose(b"four") == (3, b"four")


def frozen(process: subprocess.Popen[bytes]) -> bool:
    status = Path(f"/proc/{process.pid}/stat").read_text()
    return status.rpartition(")")[2].split()[0] == "T"


@pytest.mark.slow
async def test_an_appender_frozen_past_its_lease_loses_nothing_and_repeats_nothing(
    shared_etcd: Etcd, tmp_path: Path
) -> None:
    cluster = OnEtcd(tmp_path, shared_etcd.endpoints, f"/test/{tmp_path}")
    answers = tmp_path / "answers"
    with (
        answers.open("wb") as output,
        subprocess.Popen(cluster.writer("a"), cwd=ROOT, stdout=output) as process,
    ):

        async def answered(count: int) -> None:
            while len(MARKER.findall(answers.read_bytes())) < count:
                assert process.poll() is None
                await asyncio.sleep(0.02)

        try:
            await answered(50)
            async with cluster.running("b") as (b,):
                os.kill(process.pid, signal.SIGSTOP)
                while not frozen(process):
                    await asyncio.sleep(0.01)
                # It gets through as soon as etcd has ended the lease of the frozen one.
                index, _ = await b.engine.propose(b"by b")  # type: ignore[misc]
                before = len(MARKER.findall(answers.read_bytes()))
                os.kill(process.pid, signal.SIGCONT)
                await answered(before + 50)
                process.kill()
                process.wait()
                await b.engine.read_index()
                log = b.machine.entries
                assert log[index - 1] == b"by b"
                assert len(set(log)) == len(log)
                assert set(MARKER.findall(answers.read_bytes())) <= set(log)
        finally:
            process.kill()


async def test_a_name_belongs_to_one_member(shared_etcd: Etcd, tmp_path: Path) -> None:
    access = ClientConfig(endpoints=shared_etcd.endpoints)
    node = make(tmp_path, "a", access)
    async with running(node):
        prefix = f"/test/{tmp_path}"
        cluster = OnEtcd(tmp_path / "elsewhere", access.endpoints, prefix, lease_seconds=1)
        create(tmp_path / "elsewhere" / "a", Identity(cluster_id="c", node_id=7, incarnation=1))
        other = cluster.engine("a", node.machine, pytest.fail)
        with pytest.raises(BlixardError, match="there is a node a on") as caught:
            await other.start()
        assert caught.value.code is Code.FAILED_PRECONDITION
        await node.engine.propose(b"undisturbed")
