"""What every backend promises of a console, on each of them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import ConsoleStream, Domain
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import PATIENCE_SECONDS, Host
from tests.support.tasks import start_task


@pytest.fixture
async def domain(host: Host) -> Domain:
    """A guest that is on and sends back what is typed."""
    domain = host.domain(seed=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.booted(domain)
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


async def until(stream: ConsoleStream, wanted: bytes) -> bytes:
    seen = b""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while wanted not in seen:
            data = await stream.read()
            assert data, f"the console ended after {seen!r}"
            seen += data
    return seen


async def end(stream: ConsoleStream) -> None:
    async with asyncio.timeout(PATIENCE_SECONDS):
        while await stream.read():
            continue


async def test_what_is_typed_reaches_the_guest_and_its_log(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        await stream.write(b"ping")
        await until(stream, b"ping")
        await stream.write(b"pong")
        await until(stream, b"pong")
    async with asyncio.timeout(PATIENCE_SECONDS):
        while b"pingpong" not in (log := Path(domain.console_log).read_bytes()):
            await asyncio.sleep(0.05)  # a file that virtlogd writes announces nothing
    assert log.count(b"ping") == 1


async def test_a_closed_console_can_be_opened_again(host: Host, domain: Domain):
    for word in (b"one", b"two"):
        async with console(host, domain) as stream:
            await stream.write(word)
            await until(stream, word)
        await end(stream)
        await stream.close()
        with pytest.raises(BlixardError) as caught:
            await stream.write(b"late")
        assert caught.value.code is Code.FAILED_PRECONDITION


async def test_a_console_is_free_though_its_closing_was_cancelled(host: Host, domain: Domain):
    for _ in range(10):
        async with console(host, domain) as stream:
            typing, closing = start_task(stream.write(b"x")), start_task(stream.close())
            await asyncio.sleep(0)  # both have begun: closing waits behind the write
            closing.cancel()
            await asyncio.gather(typing, closing, return_exceptions=True)


async def test_one_at_a_time(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        with pytest.raises(BlixardError) as caught:
            await host.backend.console(domain.uuid)
        assert caught.value.code is Code.FAILED_PRECONDITION
        await stream.write(b"still here")
        await until(stream, b"still here")


async def test_force_ends_the_other_stream(host: Host, domain: Domain):
    async with console(host, domain) as old, console(host, domain, force=True) as new:
        await end(old)
        await new.write(b"mine")
        await until(new, b"mine")


async def test_the_end_of_the_guest_ends_the_stream(host: Host, domain: Domain):
    async with console(host, domain) as stream:
        await host.backend.destroy(domain.uuid)
        await end(stream)


async def test_a_guest_that_is_off_has_no_console(host: Host):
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
    async with asyncio.timeout(PATIENCE_SECONDS), asyncio.TaskGroup() as group:
        ended = group.create_task(end(stream))
        await asyncio.sleep(0)
        await stream.close()
        await ended
