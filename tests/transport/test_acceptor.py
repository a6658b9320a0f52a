"""Connections come in one by one, and who says nothing holds up nobody."""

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
    """Says hello and goes."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        transport.write(b"hello")
        transport.close()


@asynccontextmanager
async def listening(context: ssl.SSLContext, seconds: float = 60.0) -> AsyncIterator[int]:
    """The port of a listener whose clients may take so long."""
    acceptor, sock = Acceptor(lambda _: Greeting(), seconds), tcp_listener("127.0.0.1", 0)
    acceptor.listen(sock, context)
    try:
        yield sock.getsockname()[1]
    finally:
        await acceptor.close()


def first_words() -> bytes:
    """What a client of TLS begins with."""
    said = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), said, server_hostname="x")
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return said.read()


async def handshakes_by_turn(seconds_a_turn: float) -> Counter[int]:
    """Of many that come together, how many begin in each turn of a loop that is so busy."""
    turn, begun = 0, Counter[int]()

    def asked(*_: Any) -> None:
        begun[turn] += 1

    async def count() -> None:
        nonlocal turn
        while begun.total() < CLIENTS:
            turn += 1
            time.sleep(seconds_a_turn)  # stands for calls that hold the loop
            await asyncio.sleep(0)

    context = certificates().server_context()
    context.sni_callback = asked
    async with listening(context) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CLIENTS)]
        words = first_words()
        for _, writer in opened:
            writer.write(words)
        async with asyncio.timeout(60):
            await count()
        for _, writer in opened:
            writer.close()
    return begun


async def test_handshakes_that_come_together_leave_others_their_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(accepting, "_SECONDS_PER_HANDSHAKE", 60.0)  # however busy this machine is
    begun = await handshakes_by_turn(0)
    assert max(begun.values()) <= 2, begun


async def test_calls_that_keep_the_loop_busy_keep_nobody_out() -> None:
    begun = await handshakes_by_turn(0.02)
    assert max(begun) < 2 * CLIENTS, "one by one, each takes five turns"


async def test_who_says_nothing_is_dropped_and_others_come_in() -> None:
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


async def test_the_oldest_has_to_go_where_too_many_say_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(accepting, "PENDING_MAX", 2)
    async with listening(certificates().server_context()) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        async with asyncio.timeout(60):
            assert await opened[0][0].read() == b""
        for _, writer in opened:
            writer.close()
