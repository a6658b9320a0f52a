"""A cluster behind NAT survives faults of its relays and of its direct paths."""

from __future__ import annotations

import asyncio
import signal
from contextlib import AsyncExitStack

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.transport import PathKind
from blixard.security.peer_id import new_peer_key
from blixard.transport.relay.client import RelayClient
from tests.support.network.nat import Nat, missing_prerequisite
from tests.support.relay.nat_cluster import NatCluster, nat_cluster

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]


def count_events(cluster: NatCluster, name: str, text: str) -> int:
    return sum(event["event"] == text for event in cluster.daemons[name].events)


async def test_cluster_recovers_after_its_only_relay_is_killed_frozen_or_restarted() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        for name in ("n1", "n2"):
            await cluster.add(name, Nat.SYMMETRIC, relay)
        await cluster.wait_voters("n1", 2)

        relay.send_signal(signal.SIGSTOP)
        await cluster.wait_path("n1", "n2", PathKind.NONE)
        relay.send_signal(signal.SIGCONT)
        await cluster.commit("n2")

        for number in (signal.SIGKILL, signal.SIGTERM):
            await asyncio.to_thread(relay.stop, number)
            await cluster.wait_path("n1", "n2", PathKind.NONE)
            await asyncio.to_thread(relay.start)
            await cluster.commit("n2")


async def test_cluster_commits_while_another_client_overloads_the_relay() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay("[limits]\nbytes_per_second = 2000000\n")
        for name in ("n1", "n2"):
            await cluster.add(name, Nat.SYMMETRIC, relay)
        await cluster.wait_voters("n1", 2)
        target = (await cluster.wait_path("n2", "n1", PathKind.RELAY)).peer_id
        flooder = RelayClient(
            relay.url,
            new_peer_key(),
            token=relay.token,
            ca_pem=relay.ca_pem,
            on_datagrams=lambda *_: None,
        )

        junk = [bytes([kind]) * 1200 for kind in (1, 2, 64) * 50]

        async def flood() -> None:
            while True:
                flooder.send_batch(target, junk)
                await asyncio.sleep(0.02)

        with cluster.network.add_host().entered():
            flooder.start()
            async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
                stack.push_async_callback(flooder.close)
                flooding = tasks.create_task(flood())
                while relay.metric("forwarded_bytes_total") < 10_000_000:
                    await cluster.commit("n2")
                flooding.cancel()
        assert flooder.counters.dropped_frames
        assert "Traceback" not in cluster.daemons["n1"].log


async def test_nodes_with_different_relays_use_either_relay() -> None:
    async with nat_cluster() as cluster:
        first = await cluster.add_relay()
        second = await cluster.add_relay()
        await asyncio.to_thread(second.stop)
        second.token_file.write_bytes(first.token_file.read_bytes())
        await asyncio.to_thread(second.start)
        ca_file = cluster.root / "relays.pem"
        ca_file.write_bytes(first.ca_pem + second.ca_pem)
        trust = {"transport.iroh.relay_ca_file": str(ca_file)}
        await cluster.add(
            "n1", Nat.SYMMETRIC, first, trust | {"transport.iroh.fallback_relays": second.url}
        )
        await cluster.add("n2", Nat.SYMMETRIC, second, trust)
        await cluster.wait_voters("n1", 2)

        # n2 does not send its token to a relay that its settings do not name.
        async def is_refused(client: AsyncClient) -> bool:
            other = next(r for r in (await client.transport_status()).relays if not r.configured)
            return bool(other.error) and not other.connected

        await cluster.until("n2", is_refused)
        await cluster.wait_path("n1", "n2", PathKind.RELAY, second.url)

        peer_id = (await cluster.wait_path("n1", "n2", PathKind.RELAY)).peer_id
        await asyncio.to_thread(first.stop)
        (first.directory / "peers").write_text(f"{peer_id}\n")
        first.config_file.write_text(f'peers_file = "peers"\n{first.config_file.read_text()}')
        await asyncio.to_thread(first.start)
        second.send_signal(signal.SIGSTOP)
        await cluster.wait_path("n2", "n1", PathKind.RELAY, first.url)
        await cluster.commit("n2")


async def test_flapping_direct_path_falls_back_to_the_relay_without_losing_connections() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        for name in ("n1", "n2"):
            await cluster.add(name, Nat.PORT_RESTRICTED, relay)
        await cluster.wait_voters("n1", 2)
        hosts = cluster.hosts["n1"], cluster.hosts["n2"]
        await cluster.wait_path("n1", "n2", PathKind.DIRECT)
        connections = count_events(cluster, "n1", "connected to a member")
        for _ in range(3):
            cluster.network.cut(*hosts)
            await cluster.commit("n2")
            await cluster.wait_path("n1", "n2", PathKind.RELAY)
            cluster.network.restore(*hosts)
            await cluster.wait_path("n1", "n2", PathKind.DIRECT)
        assert count_events(cluster, "n1", "connected to a member") == connections
