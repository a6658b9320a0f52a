"""Paths that lose, reorder, fall silent and change; peers that restart and freeze."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import socket
from collections.abc import Callable
from multiprocessing.connection import Connection as Pipe

import pytest
import uvloop

from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine import QuicEngine, Settings
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.network.udp_relay import LinkConditions, UdpRelay
from tests.support.security.member_certificates import authority
from tests.transport.quic.engine.harness import (
    ALPNS,
    PATIENCE,
    SERVER,
    Server,
    calling,
    opened,
    serving,
)

IMPATIENT = Settings(idle_seconds=1.0, ping_seconds=0.3)


async def through(relay: UdpRelay, engine: QuicEngine) -> Connection:
    return await engine.connect(
        PeerAddress("127.0.0.1", relay.port), alpn=ALPNS[0], server_name=SERVER.host
    )


@pytest.mark.parametrize(
    "path",
    [
        LinkConditions(loss=0.05),
        LinkConditions(delay_seconds=0.002, reordered=0.1),
        LinkConditions(delay_seconds=0.01, loss=0.2),
    ],
    ids=["loss", "reordering", "much loss"],
)
@pytest.mark.parametrize("seed", range(3))
async def test_all_bytes_arrive_in_order(path: LinkConditions, seed: int) -> None:
    async with (
        serving() as server,
        calling() as engine,
        UdpRelay(server.port, path, seed=seed) as relay,
    ):
        connection = await through(relay, engine)
        sent = os.urandom(300_000)
        readers = [opened(connection) for _ in range(3)]
        for reader in readers:
            reader.stream.write(sent, end=True)
        for reader in readers:
            await reader.until(lambda one: one.ended)
            assert bytes(reader.data) == sent


async def test_a_client_may_move() -> None:
    async with serving() as server, calling() as engine, UdpRelay(server.port) as relay:
        connection = await through(relay, engine)
        reader = opened(connection)
        reader.stream.write(b"from here")
        await reader.until(lambda one: len(one.data) == 9)
        before = server.connections[0].address
        relay.move()
        reader.stream.write(b", from there", end=True)
        await reader.until(lambda one: one.ended)
        assert reader.data == b"from here, from there"
        assert server.connections[0].address != before


async def test_silence_ends_a_connection_on_both_sides() -> None:
    async with (
        serving(IMPATIENT) as server,
        calling(IMPATIENT) as engine,
        UdpRelay(server.port) as relay,
    ):
        connection = await through(relay, engine)
        reader = opened(connection)
        reader.stream.write(b"hello")
        await reader.until(lambda one: bool(one.data))
        relay.drop_all = True
        async with asyncio.timeout(PATIENCE):
            await connection.wait_closed()
            await server.connections[0].wait_closed()
        assert reader.code is not None
        assert server.readers[0].code is not None
        with pytest.raises(BlixardError) as caught:
            connection.open(reader)
        assert caught.value.code is Code.UNAVAILABLE


def serve(credentials: NodeCredentials, told: Pipe) -> None:
    """A server in a process of its own."""

    async def scenario() -> None:
        async with serving(IMPATIENT, credentials=credentials) as server:
            told.send(server.port)
            await asyncio.Event().wait()

    asyncio.run(scenario())


async def test_a_peer_that_freezes_is_missed_and_found_again_when_it_thaws() -> None:
    processes = multiprocessing.get_context("spawn")
    here, there = processes.Pipe()
    peer = processes.Process(target=serve, args=(authority().issue(SERVER), there), daemon=True)
    peer.start()
    try:
        assert here.poll(PATIENCE)
        address = PeerAddress("127.0.0.1", here.recv())
        assert peer.pid is not None
        async with calling(IMPATIENT) as engine, asyncio.timeout(PATIENCE):
            connection = await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            os.kill(peer.pid, signal.SIGSTOP)
            await connection.wait_closed()
            os.kill(peer.pid, signal.SIGCONT)
            connection = await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            reader = opened(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda one: one.ended)
    finally:
        peer.kill()
        peer.join()


async def test_a_connection_that_nobody_uses_stays() -> None:
    async with serving(IMPATIENT) as server, calling(IMPATIENT) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3 * IMPATIENT.idle_seconds):
                await connection.wait_closed()


async def test_a_port_that_nobody_has() -> None:
    async with calling() as engine:
        async with serving() as server:
            address = server.address
        with pytest.raises(BlixardError, match="nobody listens there") as caught:
            await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
        assert caught.value.code is Code.UNAVAILABLE


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_port_that_nobody_has_does_not_deafen_the_others(run: Callable[..., None]) -> None:
    """uvloop gives a socket up that has an error to read."""

    async def scenario() -> None:
        async with serving() as server, calling() as engine:
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            async with serving() as gone:
                pass
            for _ in range(3):
                with pytest.raises(BlixardError, match="nobody listens there"):
                    await engine.connect(gone.address, alpn=ALPNS[0], server_name=SERVER.host)
                reader = opened(connection)
                reader.stream.write(b"hello", end=True)
                await reader.until(lambda one: one.ended)

    run(scenario())


async def test_nobody_answers() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as deaf:
        deaf.bind(("127.0.0.1", 0))
        address = PeerAddress("127.0.0.1", deaf.getsockname()[1])
        async with calling(Settings(connect_seconds=0.5)) as engine:
            with pytest.raises(BlixardError, match="no answer in time") as caught:
                await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            assert caught.value.code is Code.UNAVAILABLE


async def test_a_peer_that_was_killed_is_missed_before_its_time() -> None:
    async with calling() as engine, serving() as server:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        kill(server)
        opened(connection).stream.write(b"hello")
        async with asyncio.timeout(PATIENCE):
            assert "nobody listens there any more" in await connection.wait_closed()


async def test_a_peer_that_restarts_says_so_and_is_found_again() -> None:
    async with calling() as engine:
        credentials = authority().issue(SERVER)
        async with serving(credentials=credentials) as server:
            port = server.port
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            kill(server)
        async with serving(credentials=credentials, port=port) as server:
            opened(connection).stream.write(b"hello")
            async with asyncio.timeout(PATIENCE):
                assert "restarted" in await connection.wait_closed()
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            reader = opened(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda one: one.ended)


async def test_datagrams_are_as_long_as_the_path_allows() -> None:
    async with (
        serving() as server,
        calling() as engine,
        UdpRelay(server.port, LinkConditions(max_datagram_bytes=8952)) as relay,
    ):
        connection = await through(relay, engine)
        core = connection._core  # type: ignore[attr-defined]
        reader = opened(connection)
        written = 0
        while core._max_datagram_size < 8952:
            reader.stream.write(b"ping")
            written += 4
            await reader.until(lambda one: len(one.data) == written)  # noqa: B023 - awaited here
        # A path that carries less from now on is noticed, and nothing is lost.
        relay.path = LinkConditions(max_datagram_bytes=1200)
        sent = os.urandom(100_000)
        reader.stream.write(sent, end=True)
        await reader.until(lambda one: one.ended)
        assert bytes(reader.data[written:]) == sent
        assert core._max_datagram_size == 1200


def kill(server: Server) -> None:
    """End it as kill -9 does: nobody is told."""
    for port in server.engine._ports:
        port.close()
    server.engine._ports.clear()
