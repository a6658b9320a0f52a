"""Members as processes, killed at any instant: nothing is lost, nothing comes twice."""

from __future__ import annotations

import random
import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.consensus.contract.clusters import Cluster

ROOT = Path(__file__).parents[3]
# A voter of three decides nothing by itself.
ALONE = pytest.mark.parametrize("cluster", ["raft alone", "etcd"], indirect=True)
MARKER = re.compile(rb"^[a-z]-\d{6}\.$", re.MULTILINE)


def kill_after(cluster: Cluster, name: str, seconds: float) -> set[bytes]:
    """Let a member work for that long after its first answer, kill -9, return its answers."""
    with subprocess.Popen(cluster.writer(name), cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        head = b""
        while not MARKER.search(head):
            line = process.stdout.readline()
            assert line, "the member ended by itself"
            head += line
        time.sleep(seconds)  # not a wait for something: the random instant is the test
        process.kill()
        return set(MARKER.findall(head + process.stdout.read()))


async def kill_and_compare(cluster: Cluster, rounds: int, seed: int) -> None:
    rng = random.Random(seed)
    acknowledged: set[bytes] = set()
    before: list[bytes] = []
    for number in range(rounds):
        name = cluster.names[number % len(cluster.names)]
        acknowledged |= kill_after(cluster, name, rng.uniform(0, 0.2))
        async with cluster.running(name) as (member,):
            await member.engine.read_index()
            entries = list(member.machine.entries)
        assert acknowledged <= set(entries)
        assert len(set(entries)) == len(entries)
        assert entries[: len(before)] == before
        before = entries


@ALONE
@pytest.mark.slow
async def test_what_was_acknowledged_survives_kill_9(cluster: Cluster) -> None:
    await kill_and_compare(cluster, rounds=3, seed=1)


@ALONE
@pytest.mark.long
async def test_what_was_acknowledged_survives_many_kills(cluster: Cluster) -> None:
    await kill_and_compare(cluster, rounds=20, seed=2)
