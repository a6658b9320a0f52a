"""Several endpoints in one address: real listeners that come and go."""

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

GONE = BlixardError(Code.UNAVAILABLE, "it broke")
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
def two(tmp_path: Path) -> str:
    return f"unix://{tmp_path}/a,unix://{tmp_path}/b"


async def test_the_next_one_is_asked_and_then_stays(two: str, listen: Listen) -> None:
    b = await listen("b")
    async with AsyncClient(two, retry=NEVER) as client:
        assert client.addresses[0].path.endswith("/a")
        await client.health()
        assert client.addresses[0].path.endswith("/b")
        a = await listen("a")
        await client.health()
    assert (a.names(), b.names()) == ([], ["HealthCheck"] * 2)


async def test_a_change_goes_on_elsewhere_under_its_id(two: str, listen: Listen) -> None:
    a, b = await listen("a"), await listen("b")
    a.scripted = [GONE]
    async with AsyncClient(two, retry=NEVER) as client:
        await client.create_token("ci", Role.VIEWER)
    assert a.calls[0].request_id == b.calls[0].request_id


async def test_a_refusal_is_final(two: str, listen: Listen) -> None:
    await listen("a")
    b = await listen("b")
    async with AsyncClient(two, retry=QUICK) as client:
        with pytest.raises(BlixardError, match="there is no VM nope"):
            await client.vm("nope")
    assert b.calls == []


async def test_a_local_call_goes_to_one_that_answers(two: str, listen: Listen) -> None:
    b = await listen("b")
    async with AsyncClient(two, retry=QUICK) as client:
        with pytest.raises(BlixardError, match="nobody") as caught:
            await client.transfer_leadership("nobody")
    assert caught.value.code is Code.NOT_FOUND
    assert b.names() == ["HealthCheck", "TransferLeadership"]


async def test_a_local_call_that_broke_is_made_nowhere_else(two: str, listen: Listen) -> None:
    a, b = await listen("a"), await listen("b")
    async with AsyncClient(two, retry=QUICK) as client:
        await client.health()
        a.scripted = [GONE]
        with pytest.raises(BlixardError, match="it broke"):
            await client.transfer_leadership("nobody")
    assert (a.names(), b.names()) == (["HealthCheck", "TransferLeadership"], [])


async def test_an_upload_goes_to_one_that_answers(two: str, listen: Listen, tmp_path: Path) -> None:
    b = await listen("b")
    file = tmp_path / "disk.raw"
    file.write_bytes(b"x" * 4096)
    async with AsyncClient(two, retry=QUICK) as client:
        assert (await client.upload_image(file, "tiny", "2")).changed
    assert b.names() == ["HealthCheck", "UploadVmImage"]


async def test_a_stream_begins_elsewhere(two: str, listen: Listen) -> None:
    b = await listen("b")
    await b.add_vm("web1")
    async with AsyncClient(two, retry=NEVER) as client:
        assert b"".join([data async for data in client.console("web1")]) == BOOT_LOG


async def test_nobody_answers(two: str) -> None:
    async with AsyncClient(two, retry=QUICK) as client:
        with pytest.raises(BlixardError) as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE
    assert "/a: " in caught.value.message and "/b: " in caught.value.message
