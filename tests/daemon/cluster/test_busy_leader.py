"""What keeps a leader's whole process busy costs neither its lead nor an acknowledged write."""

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

# Planted: SIGUSR1 has every object looked at, between two steps of the event loop.
COLLECTS = """
import gc, json, signal, sys, time
def collect(*_):
    begun = time.perf_counter()
    gc.collect()
    seconds = time.perf_counter() - begun
    print(json.dumps({"event": "collected", "seconds": seconds}), file=sys.stderr, flush=True)
signal.signal(signal.SIGUSR1, collect)
"""


def fill(founder: DaemonProcess) -> None:
    """Give a cluster of one a large state."""
    founder.stop()
    add_vms(founder.data_dir / "raft", VMS)
    founder.start()


def seen(cluster: Cluster, event: str) -> dict[str, int]:
    """How often each member has logged that."""
    return {
        name: sum(one["event"] == event for one in daemon.events)
        for name, daemon in cluster.daemons.items()
    }


@asynccontextmanager
async def undisturbed(cluster: Cluster) -> AsyncIterator[tuple[DaemonProcess, Load]]:
    """The leader, under load: it leads to the end, and what was acknowledged is there."""
    leader = await cluster.leader()
    ways = {name: open_wire(parse(at), Credentials()) for name, at in cluster.endpoints.items()}
    before = seen(cluster, "leader_changed")
    async with Load(ways) as load:
        await load.wait_for_rounds()
        yield cluster.daemons[leader], load
        await load.wait_for_rounds()
    assert seen(cluster, "leader_changed") == before
    assert await cluster.leader() == leader
    for endpoint in cluster.endpoints.values():
        async with AsyncClient(endpoint) as client:
            await load.check(client)


async def test_a_flood_of_handshakes() -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster, undisturbed(cluster) as (leader, _):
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
            said, _ = await flood.communicate()
            assert said.split() == [str(HANDSHAKES // 2).encode()] * 2


async def test_a_snapshot_of_a_large_state() -> None:
    settings = {"consensus.snapshot_every_entries": str(SNAPSHOT_ENTRIES)}
    with scratch_directory() as root:
        async with (
            Cluster(root, settings=settings, on_bootstrapped=fill) as cluster,
            undisturbed(cluster) as (leader, load),
        ):
            before = seen(cluster, "snapshot_saved")[leader.name]
            while seen(cluster, "snapshot_saved")[leader.name] == before:
                await load.wait_for_rounds()


async def test_a_full_garbage_collection_over_a_large_state() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, prelude=COLLECTS, on_bootstrapped=fill) as cluster,
            undisturbed(cluster) as (leader, _),
        ):
            leader.process().send_signal(signal.SIGUSR1)
            print(await asyncio.to_thread(leader.wait_event, "collected"))
