"""Backend contract: the VNC display."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.display import DisplayStream
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Graphics
from tests.hypervisor.hosts import TIMEOUT_SECONDS, Host
from tests.support.vm.rfb import Viewer


@pytest.fixture
async def domain(host: Host) -> Domain:
    """A running guest with a VNC display."""
    domain = host.domain(seed=False, graphics=Graphics.VNC)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    return domain


@asynccontextmanager
async def display(host: Host, domain: Domain) -> AsyncIterator[DisplayStream]:
    stream = await host.backend.display(domain.uuid)
    try:
        yield stream
    finally:
        await stream.close()


async def read_to_end(stream: DisplayStream) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while await stream.read():
            continue


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_viewer_completes_the_handshake_and_receives_the_full_screen(
    host: Host, domain: Domain
):
    async with asyncio.timeout(TIMEOUT_SECONDS), display(host, domain) as stream:
        viewer = Viewer(stream.read, stream.write)
        width, height, name = await viewer.handshake()
        assert width > 0
        assert height > 0
        assert domain.name in name
        # Check only for complete rows: the firmware may change the video mode meanwhile.
        lines, rest = divmod(await viewer.read_screen(), 4 * width)
        assert lines > 0
        assert rest == 0


async def test_several_viewers_can_connect_at_once(host: Host, domain: Domain):
    async with asyncio.timeout(TIMEOUT_SECONDS):
        async with display(host, domain) as first_stream, display(host, domain) as second_stream:
            first, second = (
                Viewer(first_stream.read, first_stream.write),
                Viewer(second_stream.read, second_stream.write),
            )
            await first.handshake()
            await second.handshake()
            assert await first.read_screen() > 0
            assert await second.read_screen() > 0


async def test_stopping_the_guest_ends_the_stream(host: Host, domain: Domain):
    async with display(host, domain) as stream:
        await host.backend.destroy(domain.uuid)
        await read_to_end(stream)


async def test_closed_display_refuses_writes_and_leaks_no_descriptor(host: Host, domain: Domain):
    async with display(host, domain) as stream:
        await stream.read()
    before = descriptors()
    for _ in range(3):
        async with display(host, domain) as stream:
            await stream.read()
        await stream.close()
        assert await stream.read() == b""
        with pytest.raises(BlixardError) as caught:
            await stream.write(b"late")
        assert caught.value.code is Code.FAILED_PRECONDITION
    # libvirt closes descriptors later, on its own thread and without an event, so poll.
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while descriptors() > before:
            await asyncio.sleep(0.05)


async def test_closing_wakes_a_reader(host: Host, domain: Domain):
    stream = await host.backend.display(domain.uuid)
    async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
        ended = group.create_task(read_to_end(stream))
        await asyncio.sleep(0)
        await stream.close()
        await ended


async def test_invalid_input_ends_the_connection_but_not_the_guest(host: Host, domain: Domain):
    async with display(host, domain) as stream:
        await stream.write(b"GET / HTTP/1.1\r\n\r\n")
        await read_to_end(stream)
    async with asyncio.timeout(TIMEOUT_SECONDS), display(host, domain) as stream:
        await Viewer(stream.read, stream.write).handshake()


async def test_unavailable_display_is_explained(host: Host):
    stopped = host.domain(seed=False, graphics=Graphics.VNC)
    await host.backend.define(stopped)
    headless = host.domain(seed=False)
    await host.backend.define(headless)
    await host.backend.start(headless.uuid)
    for domain, field in ((stopped, ""), (headless, "graphics")):
        with pytest.raises(BlixardError) as caught:
            await host.backend.display(domain.uuid)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, field)
    with pytest.raises(BlixardError) as caught:
        await host.backend.display("00000000-0000-4000-8000-000000000000")
    assert caught.value.code is Code.NOT_FOUND
