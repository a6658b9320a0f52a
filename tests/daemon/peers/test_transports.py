"""Members call each other over QUIC where they are told to, and over gRPC where that fails."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator

import aiohttp
import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.requests import TransportStatusReply
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
pytestmark = pytest.mark.slow

PATIENCE = 120.0
SETTINGS = {
    "transport.mode": "dual",
    "transport.strategy.prefer_iroh_for": ",".join(ServiceGroup),
    "cluster.advertise_address": None,  # its proxies pass TCP alone
}


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    with scratch_directory() as root:
        async with Cluster(root, size=2, settings=SETTINGS) as made:
            yield made


async def look(client: AsyncClient) -> TransportStatusReply:
    """Have n1 ask n2 for something, and say how it got there."""
    assert (await client.transport_status("n2")).name == "n2"
    return await client.transport_status()


def calls(seen: TransportStatusReply, kind: TransportKind) -> int:
    return sum(one.calls for one in seen.uses if (one.transport, one.group) == (kind, "raft"))


async def test_calls_prefer_quic_fall_back_and_return(cluster: Cluster) -> None:
    async with AsyncClient(cluster.endpoint("n1")) as client, asyncio.timeout(PATIENCE):
        before = calls(await client.transport_status(), IROH)
        seen = await look(client)
        assert calls(seen, IROH) == before + 1
        assert {link.state for link in seen.links} == {CircuitState.CLOSED}

        daemon = cluster.daemons["n2"]
        daemon.settings["transport.mode"] = "grpc"
        await cluster.kill("n2")
        await cluster.start_member("n2")
        await cluster.wait_converged()
        before = calls(await client.transport_status(), GRPC)
        seen = await look(client)
        assert calls(seen, GRPC) > before
        (failed,) = [link for link in seen.links if link.transport is IROH]
        assert failed.node == "n2"
        assert failed.state is not CircuitState.CLOSED
        assert failed.error

        daemon.settings["transport.mode"] = "dual"
        await cluster.kill("n2")
        await cluster.start_member("n2")
        await cluster.wait_converged()
        before = calls(await client.transport_status(), IROH)
        while calls(await look(client), IROH) == before:
            await asyncio.sleep(0.1)  # the next probe is up to half a minute away


async def test_the_callers_address_and_a_ticket_pass_from_node_to_node(cluster: Cluster) -> None:
    leader = await cluster.leader()
    (other,) = (daemon for name, daemon in cluster.daemons.items() if name != leader)
    async with AsyncClient(other.endpoint) as local:
        token = await local.create_token("panel", Role.OPERATOR)
        async with AsyncClient(other.https_endpoint, token=token, ca_file=other.ca_file) as client:
            await client.create_volume("data", 1)
        (event,) = [one async for one in local.audit_events(method="CreateVolume")]
        assert (event.node, event.address) == (leader, "127.0.0.1")
        assert (await local.verify_audit()).whole

    method, bearer = "VmService/OpenVmConsole", {"Authorization": f"Bearer {token}"}
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=other.ca_file))
    async with aiohttp.ClientSession(connector=connector) as session:
        asked = {"method": method, "name": "web1"}
        reply = await session.post(f"{other.https_endpoint}/ticket", json=asked, headers=bearer)
        async with session.ws_connect(
            f"{cluster.daemons[leader].https_endpoint}/v1/{method}",
            params={"request": '{"name": "web1"}'},
            protocols=("blixard", (await reply.json())["ticket"]),
        ) as ws:
            assert (await ws.receive_json())["error"]["message"] == "there is no VM web1"


async def test_raft_takes_quic_and_bears_its_loss() -> None:
    raft_alone = {
        "transport.strategy.raft_transport": "always_iroh",
        "transport.strategy.prefer_iroh_for": "",
    }
    with scratch_directory() as root:
        async with (
            Cluster(root, size=3, settings=SETTINGS | raft_alone) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
            asyncio.timeout(PATIENCE),
        ):
            while not calls(await client.transport_status(), IROH):
                await asyncio.sleep(0.1)  # a line moves after the next message
            await client.create_token("before", Role.VIEWER)
            for name in ("n2", "n3"):
                cluster.daemons[name].settings["transport.mode"] = "grpc"
                await cluster.kill(name)
                await cluster.start_member(name)
                await cluster.wait_converged()
            await client.create_token("after", Role.VIEWER)
            assert {token.name for token in await client.tokens()} == {"before", "after"}
