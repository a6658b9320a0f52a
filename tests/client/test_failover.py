"""Failover between several endpoints, with real listeners that start and stop."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.transport.http.server import HttpServer
from tests.client.conftest import QUICK
from tests.support.api_node import BOOT_LOG, ApiNode, api_node

UNAVAILABLE = BlixardError(Code.UNAVAILABLE, "the connection was lost")
Listen = Callable[[str], Awaitable[ApiNode]]


@pytest.fixture
async def listen(tmp_path: Path) -> AsyncIterator[Listen]:
    """A function that starts a node behind the socket with the given name."""
    async with AsyncExitStack() as stack:

        async def start(name: str) -> ApiNode:
            node = await stack.enter_async_context(api_node(tmp_path / f"node-{name}"))
            server = HttpServer(node)
            await server.listen_unix(tmp_path / name)
            stack.push_async_callback(server.close, grace_seconds=0.0)
            return node

        yield start


@pytest.fixture
def endpoints(tmp_path: Path) -> str:
    return f"unix://{tmp_path}/a,unix://{tmp_path}/b"


async def test_client_fails_over_and_stays_with_the_working_endpoint(
    endpoints: str, listen: Listen
) -> None:
    b = await listen("b")
    async with AsyncClient(endpoints, retry=NEVER) as client:
        assert client.addresses[0].path.endswith("/a")
        await client.health()
        assert client.addresses[0].path.endswith("/b")
        a = await listen("a")
        await client.health()
    assert (a.names(), b.names()) == ([], ["HealthCheck"] * 2)


async def test_write_is_retried_on_another_endpoint_with_the_same_id(
    endpoints: str, listen: Listen
) -> None:
    a, b = await listen("a"), await listen("b")
    a.scripted = [UNAVAILABLE]
    async with AsyncClient(endpoints, retry=NEVER) as client:
        await client.create_token("ci", Role.VIEWER)
    assert a.calls[0].request_id == b.calls[0].request_id


async def test_rejection_is_not_retried_elsewhere(endpoints: str, listen: Listen) -> None:
    await listen("a")
    b = await listen("b")
    async with AsyncClient(endpoints, retry=QUICK) as client:
        with pytest.raises(BlixardError, match="there is no VM nope"):
            await client.vm("nope")
    assert b.calls == []


async def test_local_call_goes_to_a_healthy_endpoint(endpoints: str, listen: Listen) -> None:
    b = await listen("b")
    async with AsyncClient(endpoints, retry=QUICK) as client:
        with pytest.raises(BlixardError, match="nobody") as caught:
            await client.transfer_leadership("nobody")
    assert caught.value.code is Code.NOT_FOUND
    assert b.names() == ["HealthCheck", "TransferLeadership"]


async def test_interrupted_local_call_is_not_retried_elsewhere(
    endpoints: str, listen: Listen
) -> None:
    a, b = await listen("a"), await listen("b")
    async with AsyncClient(endpoints, retry=QUICK) as client:
        await client.health()
        a.scripted = [UNAVAILABLE]
        with pytest.raises(BlixardError, match="the connection was lost"):
            await client.transfer_leadership("nobody")
    assert (a.names(), b.names()) == (["HealthCheck", "TransferLeadership"], [])


async def test_upload_goes_to_a_healthy_endpoint(
    endpoints: str, listen: Listen, tmp_path: Path
) -> None:
    b = await listen("b")
    file = tmp_path / "disk.raw"
    file.write_bytes(b"x" * 4096)
    async with AsyncClient(endpoints, retry=QUICK) as client:
        assert (await client.upload_image(file, "tiny", "2")).changed
    assert b.names() == ["HealthCheck", "UploadVmImage"]


async def test_stream_fails_over_before_it_starts(endpoints: str, listen: Listen) -> None:
    b = await listen("b")
    await b.add_vm("web1")
    async with AsyncClient(endpoints, retry=NEVER) as client:
        assert b"".join([data async for data in client.console("web1")]) == BOOT_LOG


async def test_error_names_every_endpoint_when_all_fail(endpoints: str) -> None:
    async with AsyncClient(endpoints, retry=QUICK) as client:
        with pytest.raises(BlixardError) as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE
    assert "/a: " in caught.value.message and "/b: " in caught.value.message
