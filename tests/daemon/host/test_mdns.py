"""Nodes that announce themselves by multicast DNS, and clients that find them: on loopback."""

from __future__ import annotations

import asyncio

import pytest
from zeroconf import ServiceStateChange
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from blixard.client import Client
from blixard.client.discovery import mdns
from blixard.client.grammar import read
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess

ANNOUNCED = {"transport.http.announce": "true"}
SECONDS = 60.0


def cluster_of(daemon: DaemonProcess) -> str:
    with Client(daemon.endpoint) as client:
        return client.status().cluster_id


def test_a_client_finds_the_nodes_of_its_cluster(daemons: Daemons) -> None:
    ours, others = daemons(settings=ANNOUNCED), daemons(settings=ANNOUNCED)
    for daemon in (ours, others):  # both are called n1
        daemon.start()
        daemon.wait_event("announced")
    with Client(ours.endpoint) as local:
        token = local.create_token("ci", Role.VIEWER)
    cluster = cluster_of(ours)
    for endpoint in (f"mdns:{cluster}", "mdns:"):
        with Client(endpoint, token=token, ca_file=ours.ca_file, members=False) as client:
            assert client.status().cluster_id == cluster
            found = [str(address) for address in client.addresses]
            assert found[0] == ours.https_endpoint
            assert endpoint == "mdns:" or len(found) == 1


async def test_a_node_says_no_more_than_it_must_and_takes_it_back(daemons: Daemons) -> None:
    daemon = daemons(settings=ANNOUNCED)
    await asyncio.to_thread(daemon.start)
    cluster = await asyncio.to_thread(cluster_of, daemon)
    heard: asyncio.Queue[tuple[str, ServiceStateChange]] = asyncio.Queue()

    def hear(name: str, state_change: ServiceStateChange, **_: object) -> None:
        heard.put_nowait((name, state_change))

    async with (
        asyncio.timeout(SECONDS),
        AsyncZeroconf() as network,
        AsyncServiceBrowser(network.zeroconf, mdns.SERVICE, handlers=[hear]),
    ):
        while True:
            name, _ = await heard.get()
            info = AsyncServiceInfo(mdns.SERVICE, name)
            await info.async_request(network.zeroconf, SECONDS * 1000)
            if info.properties == {b"cluster": cluster.encode()}:
                break
        assert info.server == f"n1.{cluster}.local."
        assert f"https://{info.parsed_addresses()[0]}:{info.port}" == daemon.https_endpoint
        assert await asyncio.to_thread(daemon.stop) == 0
        while await heard.get() != (name, ServiceStateChange.Removed):
            pass


def test_a_node_that_cannot_announce_itself_serves(daemons: Daemons) -> None:
    daemon = daemons(settings=ANNOUNCED | {"transport.http.bind_address": "[::1]:0"})
    daemon.start()
    assert daemon.wait_event("cannot announce this node by multicast DNS")["level"] == "warning"
    assert cluster_of(daemon)
    assert daemon.stop() == 0


async def test_that_nobody_answers_is_said(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mdns, "ANSWER_SECONDS", 0.5)
    with pytest.raises(BlixardError, match="mdns:nobody: no such node announces") as caught:
        await mdns.browse(read("mdns:nobody"))
    assert (caught.value.code, caught.value.field) == (Code.UNAVAILABLE, "endpoint")
