"""TLS endpoints require the right token and CA."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Code, Reason
from blixard.transport.grpc.server import GrpcServer
from blixard.transport.http.server import HttpServer
from tests.client.conftest import QUICK
from tests.support.api_node import ApiNode
from tests.support.security.certificates import certificates

HOST = "127.0.0.1"


@pytest.fixture(params=["https", "grpc"])
async def endpoint(request: pytest.FixtureRequest, cluster: ApiNode) -> AsyncIterator[str]:
    ours = certificates()
    server: HttpServer | GrpcServer
    if request.param == "https":
        server = HttpServer(cluster)
        port = await server.listen_tls(HOST, 0, ours.server_context())
    else:
        server = GrpcServer(cluster)
        port = await server.listen_tls(HOST, 0, certificate=ours.server, key=ours.key)
    yield f"{request.param}://{HOST}:{port}"
    await server.close(grace_seconds=0.0)


@pytest.fixture
def ca_file(tmp_path: Path) -> str:
    path = tmp_path / "ca.pem"
    path.write_bytes(certificates().ca)
    return str(path)


async def test_right_token_and_ca_are_accepted(
    endpoint: str, cluster: ApiNode, ca_file: str
) -> None:
    async with AsyncClient(endpoint, token=await cluster.add_token(), ca_file=ca_file) as client:
        assert (await client.health()).healthy
    assert cluster.calls[0].principal.name == "ci"


async def test_wrong_token_is_unauthenticated(endpoint: str, ca_file: str) -> None:
    async with AsyncClient(endpoint, token="blx_other", ca_file=ca_file) as client:
        with pytest.raises(BlixardError) as caught:
            await client.health()
    assert caught.value.code is Code.UNAUTHENTICATED


async def test_server_of_another_ca_receives_no_call(
    endpoint: str, cluster: ApiNode, tmp_path: Path
) -> None:
    path = tmp_path / "other.pem"
    path.write_bytes(certificates("Other CA").ca)
    client = AsyncClient(endpoint, token=await cluster.add_token(), ca_file=str(path), retry=QUICK)
    async with client:
        with pytest.raises(BlixardError) as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.reason == Reason.BAD_CERTIFICATE
    assert cluster.calls == []


def test_grpc_endpoint_requires_a_ca_file() -> None:
    with pytest.raises(BlixardError) as caught:
        AsyncClient("grpc://127.0.0.1:7001", token="blx_x")
    assert caught.value.field == "ca_file"
