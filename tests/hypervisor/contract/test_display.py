"""What every backend promises of a display, on each of them."""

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
from tests.hypervisor.hosts import PATIENCE_SECONDS, Host
from tests.support.vm.rfb import Viewer


@pytest.fixture
async def domain(host: Host) -> Domain:
    """A guest that is on and has a screen."""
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


async def end(stream: DisplayStream) -> None:
    async with asyncio.timeout(PATIENCE_SECONDS):
        while await stream.read():
            continue


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_a_viewer_shakes_hands_and_gets_the_whole_screen(host: Host, domain: Domain):
    async with asyncio.timeout(PATIENCE_SECONDS), display(host, domain) as stream:
        viewer = Viewer(stream.read, stream.write)
        width, height, name = await viewer.handshake()
        assert width > 0
        assert height > 0
        assert domain.name in name
        # Whole lines; a firmware that changes its mode meanwhile has another number of them.
        lines, rest = divmod(await viewer.read_screen(), 4 * width)
        assert lines > 0
        assert rest == 0


async def test_several_may_look_at_once(host: Host, domain: Domain):
    async with asyncio.timeout(PATIENCE_SECONDS):
        async with display(host, domain) as one, display(host, domain) as other:
            first, second = Viewer(one.read, one.write), Viewer(other.read, other.write)
            await first.handshake()
            await second.handshake()
            assert await first.read_screen() > 0
            assert await second.read_screen() > 0


async def test_the_end_of_the_guest_ends_the_stream(host: Host, domain: Domain):
    async with display(host, domain) as stream:
        await host.backend.destroy(domain.uuid)
        await end(stream)


async def test_a_closed_display_says_so_and_leaves_no_descriptor(host: Host, domain: Domain):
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
    # libvirt closes a connection's descriptors later, on its own thread, and announces nothing.
    async with asyncio.timeout(PATIENCE_SECONDS):
        while descriptors() > before:
            await asyncio.sleep(0.05)


async def test_closing_wakes_a_reader(host: Host, domain: Domain):
    stream = await host.backend.display(domain.uuid)
    async with asyncio.timeout(PATIENCE_SECONDS), asyncio.TaskGroup() as group:
        ended = group.create_task(end(stream))
        await asyncio.sleep(0)
        await stream.close()
        await ended


async def test_nonsense_ends_the_conversation_and_not_the_guest(host: Host, domain: Domain):
    async with display(host, domain) as stream:
        await stream.write(b"GET / HTTP/1.1\r\n\r\n")
        await end(stream)
    async with asyncio.timeout(PATIENCE_SECONDS), display(host, domain) as stream:
        await Viewer(stream.read, stream.write).handshake()


async def test_what_has_no_display_says_why(host: Host):
    off = host.domain(seed=False, graphics=Graphics.VNC)
    await host.backend.define(off)
    blind = host.domain(seed=False)
    await host.backend.define(blind)
    await host.backend.start(blind.uuid)
    for domain, field in ((off, ""), (blind, "graphics")):
        with pytest.raises(BlixardError) as caught:
            await host.backend.display(domain.uuid)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, field)
    with pytest.raises(BlixardError) as caught:
        await host.backend.display("00000000-0000-4000-8000-000000000000")
    assert caught.value.code is Code.NOT_FOUND
