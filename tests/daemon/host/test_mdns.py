"""Node announcement and client discovery by multicast DNS, on the loopback interface."""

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
TIMEOUT_SECONDS = 60.0


def cluster_of(daemon: DaemonProcess) -> str:
    with Client(daemon.endpoint) as client:
        return client.status().cluster_id


def test_a_client_finds_the_nodes_of_its_cluster(daemons: Daemons) -> None:
    ours, others = daemons(settings=ANNOUNCED), daemons(settings=ANNOUNCED)
    for daemon in (ours, others):  # both are named n1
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


async def test_node_announces_only_its_cluster_id_and_withdraws_on_stop(daemons: Daemons) -> None:
    daemon = daemons(settings=ANNOUNCED)
    await asyncio.to_thread(daemon.start)
    cluster = await asyncio.to_thread(cluster_of, daemon)
    changes: asyncio.Queue[tuple[str, ServiceStateChange]] = asyncio.Queue()

    def on_change(name: str, state_change: ServiceStateChange, **_: object) -> None:
        changes.put_nowait((name, state_change))

    async with (
        asyncio.timeout(TIMEOUT_SECONDS),
        AsyncZeroconf() as network,
        AsyncServiceBrowser(network.zeroconf, mdns.SERVICE, handlers=[on_change]),
    ):
        while True:
            name, _ = await changes.get()
            info = AsyncServiceInfo(mdns.SERVICE, name)
            await info.async_request(network.zeroconf, TIMEOUT_SECONDS * 1000)
            if info.properties == {b"cluster": cluster.encode()}:
                break
        assert info.server == f"n1.{cluster}.local."
        assert f"https://{info.parsed_addresses()[0]}:{info.port}" == daemon.https_endpoint
        assert await asyncio.to_thread(daemon.stop) == 0
        while await changes.get() != (name, ServiceStateChange.Removed):
            pass


def test_node_keeps_serving_when_the_announcement_fails(daemons: Daemons) -> None:
    daemon = daemons(settings=ANNOUNCED | {"transport.http.bind_address": "[::1]:0"})
    daemon.start()
    assert daemon.wait_event("failed to announce this node by multicast DNS")["level"] == "warning"
    assert cluster_of(daemon)
    assert daemon.stop() == 0


async def test_discovery_fails_when_no_node_is_announced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mdns, "ANSWER_SECONDS", 0.5)
    with pytest.raises(BlixardError, match="mdns:nobody: no matching node is announced") as caught:
        await mdns.browse(read("mdns:nobody"))
    assert (caught.value.code, caught.value.field) == (Code.UNAVAILABLE, "endpoint")
