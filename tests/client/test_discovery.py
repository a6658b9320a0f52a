"""Discovering endpoints from DNS and from the cluster's member list."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.directory import Directory
from blixard.client.discovery.dns import SERVICE, look_up
from blixard.client.discovery.found import Found
from blixard.client.grammar import Address, read, read_all
from blixard.client.retry import NEVER
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.transport.http.server import HttpServer
from tests.support import replies
from tests.support.api_node import ApiNode
from tests.support.network.dns_server import DnsServer, dns_server
from tests.support.security.certificates import certificates

NAME = f"{SERVICE}.cluster.test"


class Nodes(NamedTuple):
    """Two listeners of a cluster, on the same port of two addresses."""

    port: int
    first: HttpServer


@pytest.fixture
async def server() -> AsyncIterator[DnsServer]:
    async with dns_server() as server:
        yield server


@pytest.fixture
def ca_file(tmp_path: Path) -> str:
    path = tmp_path / "ca.pem"
    path.write_bytes(certificates().ca)
    return str(path)


@pytest.fixture
async def nodes(cluster: ApiNode) -> AsyncIterator[Nodes]:
    first, second = HttpServer(cluster), HttpServer(cluster)
    port = await first.listen_tls("127.0.0.1", 0, certificates().server_context())
    await second.listen_tls("127.0.0.2", port, certificates().server_context())
    yield Nodes(port, first)
    await first.close(grace_seconds=0.0)
    await second.close(grace_seconds=0.0)


def search(server: DnsServer) -> Address:
    return read(f"dns://127.0.0.1:{server.port}/cluster.test")


async def test_dns_records_give_hosts_ports_and_the_scheme(server: DnsServer) -> None:
    server.records[NAME, "SRV"] = ["20 0 7001 c.test.", "10 0 7001 a.test.", "15 0 7002 b.test."]
    server.records[NAME, "TXT"] = ['"v=1" "scheme=grpc"']
    found = await look_up(search(server))
    assert [str(address) for address in found.addresses] == [
        "grpc://a.test:7001",
        "grpc://b.test:7002",
        "grpc://c.test:7001",
    ]
    assert found.seconds == 60
    del server.records[NAME, "TXT"]
    assert (await look_up(search(server))).addresses[0].scheme == "https"


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ({}, "does not exist"),
        ({(NAME, "TXT"): ['"scheme=https"']}, "does not contain an answer"),
        ({(NAME, "SRV"): ["0 0 0 ."]}, "the service is not available"),
        ({(NAME, "SRV"): ["0 0 0 a.test."]}, "the port '0'"),
        ({(NAME, "SRV"): ["0 0 1 a.test."], (NAME, "TXT"): ['"scheme=ftp"']}, "'ftp'"),
    ],
)
async def test_lookup_error_names_the_problem(
    server: DnsServer, records: dict[tuple[str, str], list[str]], expected: str
) -> None:
    server.records = records
    with pytest.raises(BlixardError, match=expected) as caught:
        await look_up(search(server))
    assert (caught.value.code, caught.value.field) == (Code.UNAVAILABLE, "endpoint")


async def test_client_finds_its_node_through_dns(
    server: DnsServer, nodes: Nodes, cluster: ApiNode, ca_file: str
) -> None:
    server.records[NAME, "SRV"] = [f"0 0 {nodes.port} localhost."]
    async with AsyncClient(
        str(search(server)), token=await cluster.add_token(), ca_file=ca_file, members=False
    ) as client:
        assert client.addresses == []
        await client.health()
        await client.health()
        assert [str(address) for address in client.addresses] == [f"https://localhost:{nodes.port}"]
    assert server.queries == [(NAME, "SRV"), (NAME, "TXT")]


def test_discovery_requires_a_token_and_a_ca_file() -> None:
    for missing, given in (("token", {}), ("ca_file", {"token": "blx_x"})):
        with pytest.raises(BlixardError) as caught:
            AsyncClient("dns:cluster.test", **given)
        assert caught.value.field == missing


async def test_client_fails_over_to_a_discovered_member(
    nodes: Nodes, cluster: ApiNode, ca_file: str
) -> None:
    members = (replies.member("127.0.0.1"), replies.member("127.0.0.2"))
    cluster.answer("ListMembers", r.ListMembersReply(members=members))
    async with AsyncClient(
        f"https://127.0.0.1:{nodes.port}",
        token=await cluster.add_token(),
        ca_file=ca_file,
        retry=NEVER,
    ) as client:
        await client.health()
        while len(client.addresses) == 1:  # members are listed in the background
            await client.health()
        await nodes.first.close(grace_seconds=0.0)
        await client.health()
        assert client.addresses[0].host == "127.0.0.2"


async def test_expired_results_are_refreshed_and_kept_if_the_lookup_fails() -> None:
    clock, answers = [0.0], [Found(read_all("https://a"), 60.0), Found(read_all("https://b"), 60.0)]

    async def scripted(_: Address) -> Found:
        if not answers:
            raise BlixardError(Code.UNAVAILABLE, "no answer")
        return answers.pop(0)

    directory = Directory(read_all("dns:x,https://c"), scripted, now=lambda: clock[0])
    assert await directory.endpoints() == read_all("https://a,https://c")
    clock[0] = 59.0
    assert await directory.endpoints() == read_all("https://a,https://c")
    clock[0] = 61.0
    assert await directory.endpoints() == read_all("https://b,https://c")
    clock[0] = 200.0
    assert await directory.endpoints() == read_all("https://b,https://c")


async def test_failed_lookup_is_an_error_only_without_other_endpoints() -> None:
    async def failing_lookup(_: Address) -> Found:
        raise BlixardError(Code.UNAVAILABLE, "no answer")

    with pytest.raises(BlixardError, match="no answer"):
        await Directory(read_all("dns:x"), failing_lookup).endpoints()
    assert await Directory(read_all("dns:x,https://c"), failing_lookup).endpoints()
