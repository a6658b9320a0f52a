"""The connection, over a relay to the real libvirtd that is cut and frozen."""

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


class Line:
    """A connection through a proxy, and what it told."""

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
async def line(proxy: Proxy) -> AsyncIterator[Line]:
    line = Line(proxy)
    await line.connection.open()
    yield line
    await line.connection.close()


@pytest.fixture
async def hasty(proxy: Proxy) -> AsyncIterator[Line]:
    """A line that soon takes libvirtd for hung."""
    line = Line(proxy, call_timeout_seconds=2, keepalive_seconds=1)
    await opened(line)
    yield line
    proxy.flowing.set()
    await line.connection.close()


async def opened(line: Line) -> None:
    """Open it: a busy machine may take longer than a hasty line allows."""
    async with asyncio.timeout(60):
        while True:
            try:
                return await line.connection.open()
            except BlixardError as error:
                assert error.code is Code.UNAVAILABLE


async def unavailable(line: Line) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await line.alive()
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.retry_after
    return caught.value


async def test_open_without_libvirtd_is_unavailable_and_can_be_repeated(proxy: Proxy):
    await proxy.stop()
    line = Line(proxy)
    with pytest.raises(BlixardError) as caught:
        await line.connection.open()
    assert caught.value.code is Code.UNAVAILABLE
    await proxy.start()
    await line.connection.open()
    assert await line.alive()
    await line.connection.close()


async def test_open_of_a_hung_libvirtd_is_unavailable(proxy: Proxy):
    proxy.flowing.clear()
    line = Line(proxy, call_timeout_seconds=0.5)
    with pytest.raises(BlixardError) as caught:
        await line.connection.open()
    assert caught.value.code is Code.UNAVAILABLE
    assert "in time" in caught.value.message


async def test_a_lost_connection_comes_back_and_says_so(line: Line):
    await line.proxy.stop()
    with pytest.raises(BlixardError):
        while True:  # until the close callback has arrived
            await line.alive()
    await unavailable(line)
    await line.proxy.start()
    async with asyncio.timeout(60):
        await line.reconnected.get()
    assert await line.alive()


async def test_a_hung_libvirtd_is_given_up_and_dialled_again(hasty: Line):
    dialled = hasty.proxy.dialled
    hasty.proxy.flowing.clear()
    assert "within 2 s" in (await unavailable(hasty)).message
    async with asyncio.timeout(60):
        while hasty.proxy.dialled == dialled:  # the first connection was given up
            await asyncio.sleep(0.1)
    assert "not connected" in (await unavailable(hasty)).message
    hasty.proxy.flowing.set()
    async with asyncio.timeout(60):
        await hasty.reconnected.get()
        while not await answers(hasty):
            await asyncio.sleep(0.1)


async def answers(line: Line) -> bool:
    """Whether a call is answered as soon as a hasty line wants it."""
    try:
        return await line.alive()
    except BlixardError as error:
        assert error.code is Code.UNAVAILABLE
        return False


async def test_a_slow_call_does_not_stop_the_others(line: Line):
    release = threading.Event()
    async with asyncio.TaskGroup() as group:
        slow = group.create_task(
            line.connection.call("wait", lambda connect: release.wait(timeout=60))
        )
        assert await line.alive()
        assert not slow.done()
        release.set()
    assert slow.result() is True


async def test_more_calls_than_threads_are_all_answered(line: Line):
    async with asyncio.TaskGroup() as group:
        asked = [group.create_task(line.alive()) for _ in range(50)]
    assert all(each.result() for each in asked)


async def test_errors_of_libvirt_are_translated_and_chained(line: Line):
    with pytest.raises(BlixardError) as caught:
        await line.connection.call("find it", lambda connect: connect.lookupByName("bxtest-none"))
    assert caught.value.code is Code.NOT_FOUND
    assert caught.value.message.startswith("libvirt could not find it: ")
    assert isinstance(caught.value.__cause__, libvirt.libvirtError)


async def test_changes_are_told_before_and_after_a_reconnection(
    line: Line, libvirt_host: LibvirtHost
):
    async def told(uuid: str) -> None:
        async with asyncio.timeout(60):
            while await line.changed.get() != uuid:
                pass

    first, second = libvirt_host.domain(), libvirt_host.domain()
    await libvirt_host.backend.define(first)
    await told(first.uuid)
    line.proxy.cut()
    async with asyncio.timeout(60):
        await line.reconnected.get()
    await libvirt_host.backend.define(second)
    await told(second.uuid)


async def test_after_close_nothing_is_dialled(line: Line):
    await line.connection.close()
    await line.connection.close()
    dialled = line.proxy.dialled
    line.proxy.cut()
    assert "not connected" in (await unavailable(line)).message
    assert line.proxy.dialled == dialled
