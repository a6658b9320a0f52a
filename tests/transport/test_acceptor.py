"""TLS handshakes are paced, and silent clients do not block other clients."""

from __future__ import annotations

import asyncio
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest

from blixard.transport import acceptor as accepting
from blixard.transport.acceptor import Acceptor
from blixard.transport.listening import tcp_listener
from tests.support.security.certificates import certificates
from tests.support.tasks import start_task

CLIENTS = 50


class Greeting(asyncio.Protocol):
    """Sends a greeting and closes the connection."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        transport.write(b"hello")
        transport.close()


@asynccontextmanager
async def listening(context: ssl.SSLContext, seconds: float = 60.0) -> AsyncIterator[int]:
    """Yield the port of a listener with a handshake timeout of `seconds`."""
    acceptor, sock = Acceptor(lambda _: Greeting(), seconds), tcp_listener("127.0.0.1", 0)
    acceptor.listen(sock, context)
    try:
        yield sock.getsockname()[1]
    finally:
        await acceptor.close()


def client_hello() -> bytes:
    """Return a TLS ClientHello."""
    outgoing = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="x")
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


async def handshakes_per_iteration(iteration_seconds: float) -> Counter[int]:
    """Connect many clients at once, and count the handshakes started in each loop iteration."""
    iteration, begun = 0, Counter[int]()

    def on_sni(*_: Any) -> None:
        begun[iteration] += 1

    async def count() -> None:
        nonlocal iteration
        while begun.total() < CLIENTS:
            iteration += 1
            time.sleep(iteration_seconds)  # simulates calls that block the event loop
            await asyncio.sleep(0)

    context = certificates().server_context()
    context.sni_callback = on_sni
    async with listening(context) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CLIENTS)]
        hello = client_hello()
        for _, writer in opened:
            writer.write(hello)
        async with asyncio.timeout(60):
            await count()
        for _, writer in opened:
            writer.close()
    return begun


async def test_burst_of_handshakes_does_not_starve_the_event_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(accepting, "_SECONDS_PER_HANDSHAKE", 60.0)  # independent of load
    begun = await handshakes_per_iteration(0)
    assert max(begun.values()) <= 2, begun


async def test_busy_event_loop_does_not_starve_handshakes() -> None:
    begun = await handshakes_per_iteration(0.02)
    assert max(begun) < 2 * CLIENTS, "serial handshakes would take nine iterations each"


async def test_expensive_handshakes_on_two_listeners_are_not_batched(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A client or the host's TLS policy can choose a key exchange that takes many milliseconds."""
    loop, begun = asyncio.get_running_loop(), Counter[int]()
    iteration, seconds = 0, loop.time()
    monkeypatch.setattr(loop, "time", lambda: seconds)  # independent of load

    def on_sni(*_: Any) -> None:
        nonlocal seconds
        seconds += 0.1
        begun[iteration] += 1

    context = certificates().server_context()
    context.sni_callback = on_sni
    async with listening(context) as first, listening(context) as second:
        opened = [await asyncio.open_connection("127.0.0.1", port) for port in (first, second) * 20]
        hello = client_hello()
        for _, writer in opened:
            writer.write(hello)
        while begun.total() < len(opened):
            iteration, seconds = iteration + 1, seconds + 0.001
            await asyncio.sleep(0)
        for _, writer in opened:
            writer.close()
    assert max(begun.values()) == 1, begun


async def test_silent_client_times_out_without_blocking_others() -> None:
    pems = certificates()
    async with listening(pems.server_context(), 0.3) as port:
        silent, writer = await asyncio.open_connection("127.0.0.1", port)
        waiting = start_task(silent.read())
        reader, other = await asyncio.open_connection("127.0.0.1", port, ssl=pems.client_context())
        assert await reader.read() == b"hello"
        async with asyncio.timeout(60):
            assert await waiting == b""
        writer.close()
        other.close()


async def test_oldest_pending_connection_is_dropped_at_the_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(accepting, "PENDING_MAX", 2)
    async with listening(certificates().server_context()) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        async with asyncio.timeout(60):
            assert await opened[0][0].read() == b""
        for _, writer in opened:
            writer.close()
