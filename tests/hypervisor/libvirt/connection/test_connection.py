"""The libvirt connection, through a proxy to the real libvirtd that can be cut or frozen."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.libvirt.connection.main import Connection  # noqa: E402
from blixard.model.errors import BlixardError, Code  # noqa: E402
from tests.hypervisor.hosts import LibvirtHost  # noqa: E402
from tests.hypervisor.libvirt.proxy import LIBVIRT_SOCKET, Proxy  # noqa: E402

pytestmark = [
    pytest.mark.libvirt,
    pytest.mark.skipif(not Path(LIBVIRT_SOCKET).exists(), reason="libvirtd does not run here"),
]


class ProxiedConnection:
    """A connection through a proxy, and the callbacks that it made."""

    def __init__(self, proxy: Proxy, **options: float) -> None:
        self.proxy = proxy
        self.changed: asyncio.Queue[str] = asyncio.Queue()
        self.reconnected: asyncio.Queue[None] = asyncio.Queue()
        self.connection = Connection(
            proxy.uri,
            on_change=self.changed.put_nowait,
            on_connect=lambda: self.reconnected.put_nowait(None),
            **options,
        )

    async def alive(self) -> bool:
        return bool(await self.connection.call("ask", lambda connect: connect.numOfDomains()) >= 0)


@pytest.fixture
async def proxy(tmp_path: Path) -> AsyncIterator[Proxy]:
    proxy = Proxy(tmp_path / "sock")
    await proxy.start()
    yield proxy
    proxy.flowing.set()
    await proxy.stop()


@pytest.fixture
async def client(proxy: Proxy) -> AsyncIterator[ProxiedConnection]:
    client = ProxiedConnection(proxy)
    await client.connection.open()
    yield client
    await client.connection.close()


@pytest.fixture
async def short_timeout_client(proxy: Proxy) -> AsyncIterator[ProxiedConnection]:
    """A connection with short timeouts."""
    client = ProxiedConnection(proxy, call_timeout_seconds=2, keepalive_seconds=1)
    await open_with_retries(client)
    yield client
    proxy.flowing.set()
    await client.connection.close()


async def open_with_retries(client: ProxiedConnection) -> None:
    """Open the connection with retries, because a busy machine can exceed the short timeouts."""
    async with asyncio.timeout(60):
        while True:
            try:
                return await client.connection.open()
            except BlixardError as error:
                assert error.code is Code.UNAVAILABLE


async def expect_unavailable(client: ProxiedConnection) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await client.alive()
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.retry_after
    return caught.value


async def test_open_without_libvirtd_is_unavailable_and_can_be_repeated(proxy: Proxy):
    await proxy.stop()
    client = ProxiedConnection(proxy)
    with pytest.raises(BlixardError) as caught:
        await client.connection.open()
    assert caught.value.code is Code.UNAVAILABLE
    await proxy.start()
    await client.connection.open()
    assert await client.alive()
    await client.connection.close()


async def test_open_of_a_hung_libvirtd_is_unavailable(proxy: Proxy):
    proxy.flowing.clear()
    client = ProxiedConnection(proxy, call_timeout_seconds=0.5)
    with pytest.raises(BlixardError) as caught:
        await client.connection.open()
    assert caught.value.code is Code.UNAVAILABLE
    assert "in time" in caught.value.message


async def test_lost_connection_is_reestablished_and_reported(client: ProxiedConnection):
    await client.proxy.stop()
    with pytest.raises(BlixardError):
        while True:  # until the close callback has arrived
            await client.alive()
    await expect_unavailable(client)
    await client.proxy.start()
    async with asyncio.timeout(60):
        await client.reconnected.get()
    assert await client.alive()


async def test_hung_libvirtd_is_abandoned_and_reconnected(short_timeout_client: ProxiedConnection):
    connection_count = short_timeout_client.proxy.connection_count
    short_timeout_client.proxy.flowing.clear()
    assert "within 2 s" in (await expect_unavailable(short_timeout_client)).message
    async with asyncio.timeout(60):
        while (
            short_timeout_client.proxy.connection_count == connection_count
        ):  # until the first connection is abandoned
            await asyncio.sleep(0.1)
    assert "not connected" in (await expect_unavailable(short_timeout_client)).message
    short_timeout_client.proxy.flowing.set()
    async with asyncio.timeout(60):
        await short_timeout_client.reconnected.get()
        while not await is_responding(short_timeout_client):
            await asyncio.sleep(0.1)


async def is_responding(client: ProxiedConnection) -> bool:
    """Return whether a call succeeds within the connection's timeout."""
    try:
        return await client.alive()
    except BlixardError as error:
        assert error.code is Code.UNAVAILABLE
        return False


async def test_slow_call_does_not_block_other_calls(client: ProxiedConnection):
    release = threading.Event()
    async with asyncio.TaskGroup() as group:
        slow = group.create_task(
            client.connection.call("wait", lambda connect: release.wait(timeout=60))
        )
        assert await client.alive()
        assert not slow.done()
        release.set()
    assert slow.result() is True


async def test_more_calls_than_threads_are_all_answered(client: ProxiedConnection):
    async with asyncio.TaskGroup() as group:
        calls = [group.create_task(client.alive()) for _ in range(50)]
    assert all(call.result() for call in calls)


async def test_errors_of_libvirt_are_translated_and_chained(client: ProxiedConnection):
    with pytest.raises(BlixardError) as caught:
        await client.connection.call("find it", lambda connect: connect.lookupByName("bxtest-none"))
    assert caught.value.code is Code.NOT_FOUND
    assert caught.value.message.startswith("libvirt could not find it: ")
    assert isinstance(caught.value.__cause__, libvirt.libvirtError)


async def test_changes_are_reported_before_and_after_a_reconnection(
    client: ProxiedConnection, libvirt_host: LibvirtHost
):
    async def wait_for_change(uuid: str) -> None:
        async with asyncio.timeout(60):
            while await client.changed.get() != uuid:
                pass

    first, second = libvirt_host.domain(), libvirt_host.domain()
    await libvirt_host.backend.define(first)
    await wait_for_change(first.uuid)
    client.proxy.cut()
    async with asyncio.timeout(60):
        await client.reconnected.get()
    await libvirt_host.backend.define(second)
    await wait_for_change(second.uuid)


async def test_closed_connection_does_not_reconnect(client: ProxiedConnection):
    await client.connection.close()
    await client.connection.close()
    connection_count = client.proxy.connection_count
    client.proxy.cut()
    assert "not connected" in (await expect_unavailable(client)).message
    assert client.proxy.connection_count == connection_count
