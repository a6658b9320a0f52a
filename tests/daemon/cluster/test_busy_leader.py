"""A busy leader process loses neither its leadership nor an acknowledged write."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from bench.common.many_vms import add_vms
from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.load import Load
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

HANDSHAKES = 10_000
VMS = 100_000
SNAPSHOT_ENTRIES = 100

# SIGUSR1 triggers a full garbage collection between two steps of the event loop.
GC_ON_SIGNAL = """
import gc, json, signal, sys, time
def collect(*_):
    begun = time.perf_counter()
    gc.collect()
    seconds = time.perf_counter() - begun
    print(json.dumps({"event": "collected", "seconds": seconds}), file=sys.stderr, flush=True)
signal.signal(signal.SIGUSR1, collect)
"""


def add_large_state(first_node: DaemonProcess) -> None:
    """Give a single-node cluster a large state."""
    first_node.stop()
    add_vms(first_node.data_dir / "raft", VMS)
    first_node.start()


def event_counts(cluster: Cluster, event: str) -> dict[str, int]:
    """Return how often each node has logged the event."""
    return {
        name: sum(item["event"] == event for item in daemon.events)
        for name, daemon in cluster.daemons.items()
    }


@asynccontextmanager
async def stable_leader(cluster: Cluster) -> AsyncIterator[tuple[DaemonProcess, Load]]:
    """Yield the leader under load, then check that no election happened and no write was lost."""
    leader = await cluster.leader()
    transports = {
        name: open_wire(parse(at), Credentials()) for name, at in cluster.endpoints.items()
    }
    before = event_counts(cluster, "leader_changed")
    async with Load(transports) as load:
        await load.wait_for_rounds()
        yield cluster.daemons[leader], load
        await load.wait_for_rounds()
    assert event_counts(cluster, "leader_changed") == before
    assert await cluster.leader() == leader
    for endpoint in cluster.endpoints.values():
        async with AsyncClient(endpoint) as client:
            await load.check(client)


async def test_leader_survives_a_flood_of_tls_handshakes() -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster, stable_leader(cluster) as (leader, _):
            members = leader.settings["cluster.bind_address"]
            listeners = (leader.ready["grpc"], leader.ready["https"], members)
            flood = await asyncio.create_subprocess_exec(
                *(
                    sys.executable,
                    "-m",
                    "tests.support.network.tls_flood",
                    str(HANDSHAKES),
                    *listeners,
                ),
                cwd=ROOT,
                stdout=asyncio.subprocess.PIPE,
            )
            output, _ = await flood.communicate()
            assert output.split() == [str(HANDSHAKES // 2).encode()] * 2


async def test_leader_survives_a_snapshot_of_a_large_state() -> None:
    settings = {"consensus.snapshot_every_entries": str(SNAPSHOT_ENTRIES)}
    with scratch_directory() as root:
        async with (
            Cluster(root, settings=settings, on_bootstrapped=add_large_state) as cluster,
            stable_leader(cluster) as (leader, load),
        ):
            before = event_counts(cluster, "snapshot_saved")[leader.name]
            while event_counts(cluster, "snapshot_saved")[leader.name] == before:
                await load.wait_for_rounds()


async def test_leader_survives_a_full_garbage_collection_of_a_large_state() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, prelude=GC_ON_SIGNAL, on_bootstrapped=add_large_state) as cluster,
            stable_leader(cluster) as (leader, _),
        ):
            leader.process().send_signal(signal.SIGUSR1)
            print(await asyncio.to_thread(leader.wait_event, "collected"))
