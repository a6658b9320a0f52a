"""Members are killed at random times. No acknowledged command is lost or duplicated."""

from __future__ import annotations

import random
import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.consensus.contract.clusters import Cluster

ROOT = Path(__file__).parents[3]
# One voter of three has no quorum, so the three-voter cluster is excluded.
SINGLE_PROCESS = pytest.mark.parametrize("cluster", ["raft alone", "etcd"], indirect=True)
MARKER = re.compile(rb"^[a-z]-\d{6}\.$", re.MULTILINE)


def kill_after(cluster: Cluster, name: str, seconds: float) -> set[bytes]:
    """SIGKILL a writer `seconds` after its first acknowledgement. Return the acknowledgements."""
    with subprocess.Popen(cluster.writer(name), cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        head = b""
        while not MARKER.search(head):
            line = process.stdout.readline()
            assert line, "the member ended by itself"
            head += line
        time.sleep(seconds)  # randomizes the time of the kill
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


@SINGLE_PROCESS
@pytest.mark.slow
async def test_acknowledged_commands_survive_sigkill(cluster: Cluster) -> None:
    await kill_and_compare(cluster, rounds=3, seed=1)


@SINGLE_PROCESS
@pytest.mark.long
async def test_acknowledged_commands_survive_many_kills(cluster: Cluster) -> None:
    await kill_and_compare(cluster, rounds=20, seed=2)
