"""Backend contract: the serial console."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import ConsoleStream, Domain
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import TIMEOUT_SECONDS, Host
from tests.support.tasks import start_task


@pytest.fixture
async def domain(host: Host) -> Domain:
    """A running guest that echoes its console input."""
    domain = host.domain(seed=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


@asynccontextmanager
async def console(
    host: Host, domain: Domain, *, force: bool = False
) -> AsyncIterator[ConsoleStream]:
    stream = await host.backend.console(domain.uuid, force=force)
    try:
        yield stream
    finally:
        await stream.close()


async def read_until(stream: ConsoleStream, wanted: bytes) -> bytes:
    received = b""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while wanted not in received:
            data = await stream.read()
            assert data, f"the console ended after {received!r}"
            received += data
    return received


async def read_to_end(stream: ConsoleStream) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while await stream.read():
            continue


async def test_input_reaches_the_guest_and_its_log(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        await stream.write(b"ping")
        await read_until(stream, b"ping")
        await stream.write(b"pong")
        await read_until(stream, b"pong")
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while b"pingpong" not in (log := Path(domain.console_log).read_bytes()):
            await asyncio.sleep(0.05)  # virtlogd sends no event, so poll
    assert log.count(b"ping") == 1


async def test_a_closed_console_can_be_opened_again(host: Host, domain: Domain):
    for word in (b"one", b"two"):
        async with console(host, domain) as stream:
            await stream.write(word)
            await read_until(stream, word)
        await read_to_end(stream)
        await stream.close()
        with pytest.raises(BlixardError) as caught:
            await stream.write(b"late")
        assert caught.value.code is Code.FAILED_PRECONDITION


async def test_console_is_released_even_if_close_is_cancelled(host: Host, domain: Domain):
    for _ in range(10):
        async with console(host, domain) as stream:
            typing, closing = start_task(stream.write(b"x")), start_task(stream.close())
            await asyncio.sleep(0)  # both tasks have started; close waits for the write
            closing.cancel()
            await asyncio.gather(typing, closing, return_exceptions=True)


async def test_second_console_is_refused(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        with pytest.raises(BlixardError) as caught:
            await host.backend.console(domain.uuid)
        assert caught.value.code is Code.FAILED_PRECONDITION
        await stream.write(b"still here")
        await read_until(stream, b"still here")


async def test_force_ends_the_other_stream(host: Host, domain: Domain):
    async with console(host, domain) as old, console(host, domain, force=True) as new:
        await read_to_end(old)
        await new.write(b"mine")
        await read_until(new, b"mine")


async def test_stopping_the_guest_ends_the_stream(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        await host.backend.destroy(domain.uuid)
        await read_to_end(stream)


async def test_stopped_guest_has_no_console(host: Host):
    domain = host.domain(seed=False)
    await host.backend.define(domain)
    with pytest.raises(BlixardError) as caught:
        await host.backend.console(domain.uuid)
    assert caught.value.code is Code.FAILED_PRECONDITION
    with pytest.raises(BlixardError) as caught:
        await host.backend.console("00000000-0000-4000-8000-000000000000")
    assert caught.value.code is Code.NOT_FOUND


async def test_closing_wakes_a_reader(host: Host, domain: Domain):
    stream = await host.backend.console(domain.uuid)
    async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
        ended = group.create_task(read_to_end(stream))
        await asyncio.sleep(0)
        await stream.close()
        await ended
