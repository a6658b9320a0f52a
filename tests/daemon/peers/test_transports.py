"""Nodes call each other over QUIC when configured to, and fall back to gRPC."""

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

TIMEOUT_SECONDS = 120.0
SETTINGS = {
    "transport.mode": "dual",
    "transport.strategy.prefer_iroh_for": ",".join(ServiceGroup),
    "cluster.advertise_address": None,  # the test cluster's proxies forward only TCP
}


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    with scratch_directory() as root:
        async with Cluster(root, size=2, settings=SETTINGS) as created:
            yield created


async def call_peer(client: AsyncClient) -> TransportStatusReply:
    """Make n1 call n2, and return the transport status of n1."""
    assert (await client.transport_status("n2")).name == "n2"
    return await client.transport_status()


def calls(status: TransportStatusReply, kind: TransportKind) -> int:
    return sum(use.calls for use in status.uses if (use.transport, use.group) == (kind, "raft"))


async def test_calls_prefer_quic_fall_back_and_return(cluster: Cluster) -> None:
    async with AsyncClient(cluster.endpoint("n1")) as client, asyncio.timeout(TIMEOUT_SECONDS):
        before = calls(await client.transport_status(), IROH)
        status = await call_peer(client)
        assert calls(status, IROH) == before + 1
        assert {link.state for link in status.links} == {CircuitState.CLOSED}

        daemon = cluster.daemons["n2"]
        daemon.settings["transport.mode"] = "grpc"
        await cluster.kill("n2")
        await cluster.start_member("n2")
        await cluster.wait_converged()
        before = calls(await client.transport_status(), GRPC)
        status = await call_peer(client)
        assert calls(status, GRPC) > before
        (failed,) = [link for link in status.links if link.transport is IROH]
        assert failed.node == "n2"
        assert failed.state is not CircuitState.CLOSED
        assert failed.error

        daemon.settings["transport.mode"] = "dual"
        await cluster.kill("n2")
        await cluster.start_member("n2")
        await cluster.wait_converged()
        before = calls(await client.transport_status(), IROH)
        while calls(await call_peer(client), IROH) == before:
            await asyncio.sleep(0.1)  # the next probe is up to half a minute away


async def test_caller_address_and_ticket_are_forwarded_between_nodes(cluster: Cluster) -> None:
    leader = await cluster.leader()
    (other,) = (daemon for name, daemon in cluster.daemons.items() if name != leader)
    async with AsyncClient(other.endpoint) as local:
        token = await local.create_token("panel", Role.OPERATOR)
        async with AsyncClient(other.https_endpoint, token=token, ca_file=other.ca_file) as client:
            await client.create_volume("data", 1)
        (event,) = [event async for event in local.audit_events(method="CreateVolume")]
        assert (event.node, event.address) == (leader, "127.0.0.1")
        assert (await local.verify_audit()).whole

    method, bearer = "VmService/OpenVmConsole", {"Authorization": f"Bearer {token}"}
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=other.ca_file))
    async with aiohttp.ClientSession(connector=connector) as session:
        request = {"method": method, "name": "web1"}
        reply = await session.post(f"{other.https_endpoint}/ticket", json=request, headers=bearer)
        async with session.ws_connect(
            f"{cluster.daemons[leader].https_endpoint}/v1/{method}",
            params={"request": '{"name": "web1"}'},
            protocols=("blixard", (await reply.json())["ticket"]),
        ) as ws:
            assert (await ws.receive_json())["error"]["message"] == "there is no VM web1"


async def test_raft_uses_quic_and_falls_back_to_grpc() -> None:
    raft_only = {
        "transport.strategy.raft_transport": "always_iroh",
        "transport.strategy.prefer_iroh_for": "",
    }
    with scratch_directory() as root:
        async with (
            Cluster(root, size=3, settings=SETTINGS | raft_only) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
            asyncio.timeout(TIMEOUT_SECONDS),
        ):
            while not calls(await client.transport_status(), IROH):
                await asyncio.sleep(0.1)  # a stream switches transport after its next message
            await client.create_token("before", Role.VIEWER)
            for name in ("n2", "n3"):
                cluster.daemons[name].settings["transport.mode"] = "grpc"
                await cluster.kill(name)
                await cluster.start_member(name)
                await cluster.wait_converged()
            await client.create_token("after", Role.VIEWER)
            assert {token.name for token in await client.tokens()} == {"before", "after"}
