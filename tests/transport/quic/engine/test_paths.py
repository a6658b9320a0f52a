"""Network paths that lose or reorder packets, fail or change, and peers that restart or hang."""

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
from blixard.transport.quic.engine import QuicEngine, Settings, link
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.network.udp_relay import LinkConditions, UdpRelay
from tests.support.security.member_certificates import authority
from tests.transport.quic.engine.harness import (
    ALPNS,
    SERVER,
    TIMEOUT_SECONDS,
    Server,
    calling,
    open_stream,
    serving,
)

SHORT_TIMEOUTS = Settings(idle_seconds=1.0, ping_seconds=0.3)


async def connect_through(relay: UdpRelay, engine: QuicEngine) -> Connection:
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
        connection = await connect_through(relay, engine)
        sent = os.urandom(300_000)
        readers = [open_stream(connection) for _ in range(3)]
        for reader in readers:
            reader.stream.write(sent, end=True)
        for reader in readers:
            await reader.until(lambda state: state.ended or state.code is not None)
            assert reader.code is None, await connection.wait_closed()
            assert bytes(reader.data) == sent


async def test_connection_survives_a_client_address_change() -> None:
    async with serving() as server, calling() as engine, UdpRelay(server.port) as relay:
        connection = await connect_through(relay, engine)
        reader = open_stream(connection)
        reader.stream.write(b"from here")
        await reader.until(lambda state: len(state.data) == 9)
        before = server.connections[0].address
        relay.move()
        reader.stream.write(b", from there", end=True)
        await reader.until(lambda state: state.ended)
        assert reader.data == b"from here, from there"
        assert server.connections[0].address != before


async def test_idle_timeout_ends_a_connection_on_both_sides() -> None:
    async with (
        serving(SHORT_TIMEOUTS) as server,
        calling(SHORT_TIMEOUTS) as engine,
        UdpRelay(server.port) as relay,
    ):
        connection = await connect_through(relay, engine)
        reader = open_stream(connection)
        reader.stream.write(b"hello")
        await reader.until(lambda state: bool(state.data))
        relay.drop_all = True
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await connection.wait_closed()
            await server.connections[0].wait_closed()
        assert reader.code is not None
        assert server.readers[0].code is not None
        with pytest.raises(BlixardError) as caught:
            connection.open(reader)
        assert caught.value.code is Code.UNAVAILABLE


async def test_lost_data_is_sent_again_although_every_timer_is_late(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with serving() as server, calling() as engine, UdpRelay(server.port) as relay:
        reader = open_stream(await connect_through(relay, engine))
        monkeypatch.setattr(link, "_STALL_SECONDS", -1.0)  # as on an overloaded host
        relay.drop_all = True
        reader.stream.write(b"hello", end=True)
        await asyncio.sleep(0.3)  # the length of the outage
        relay.drop_all = False
        await reader.until(lambda state: state.ended)
        assert reader.data == b"hello"


def serve(credentials: NodeCredentials, port_pipe: Pipe) -> None:
    """Run a server. This is the entry point of a child process."""

    async def scenario() -> None:
        async with serving(SHORT_TIMEOUTS, credentials=credentials) as server:
            port_pipe.send(server.port)
            await asyncio.Event().wait()

    asyncio.run(scenario())


async def test_frozen_peer_times_out_and_is_reachable_after_it_resumes() -> None:
    processes = multiprocessing.get_context("spawn")
    parent_end, child_end = processes.Pipe()
    peer = processes.Process(target=serve, args=(authority().issue(SERVER), child_end), daemon=True)
    peer.start()
    try:
        assert parent_end.poll(TIMEOUT_SECONDS)
        address = PeerAddress("127.0.0.1", parent_end.recv())
        assert peer.pid is not None
        async with calling(SHORT_TIMEOUTS) as engine, asyncio.timeout(TIMEOUT_SECONDS):
            connection = await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            os.kill(peer.pid, signal.SIGSTOP)
            await connection.wait_closed()
            os.kill(peer.pid, signal.SIGCONT)
            connection = await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            reader = open_stream(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda state: state.ended)
    finally:
        peer.kill()
        peer.join()


async def test_unused_connection_is_kept_alive() -> None:
    async with serving(SHORT_TIMEOUTS) as server, calling(SHORT_TIMEOUTS) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3 * SHORT_TIMEOUTS.idle_seconds):
                await connection.wait_closed()


async def test_closed_port_is_unavailable() -> None:
    async with calling() as engine:
        async with serving() as server:
            address = server.address
        with pytest.raises(BlixardError, match="no listener on that port") as caught:
            await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
        assert caught.value.code is Code.UNAVAILABLE


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_closed_port_does_not_break_other_connections(run: Callable[..., None]) -> None:
    """uvloop stops reading from a socket that has a pending error."""

    async def scenario() -> None:
        async with serving() as server, calling() as engine:
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            async with serving() as gone:
                pass
            for _ in range(3):
                with pytest.raises(BlixardError, match="no listener on that port"):
                    await engine.connect(gone.address, alpn=ALPNS[0], server_name=SERVER.host)
                reader = open_stream(connection)
                reader.stream.write(b"hello", end=True)
                await reader.until(lambda state: state.ended)

    run(scenario())


async def test_handshake_times_out_without_a_response() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unresponsive:
        unresponsive.bind(("127.0.0.1", 0))
        address = PeerAddress("127.0.0.1", unresponsive.getsockname()[1])
        async with calling(Settings(connect_seconds=0.5)) as engine:
            with pytest.raises(BlixardError, match="the handshake timed out") as caught:
                await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            assert caught.value.code is Code.UNAVAILABLE


async def test_killed_peer_is_detected_before_the_idle_timeout() -> None:
    async with calling() as engine, serving() as server:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        kill(server)
        open_stream(connection).stream.write(b"hello")
        async with asyncio.timeout(TIMEOUT_SECONDS):
            assert "no listener on that port any more" in await connection.wait_closed()


async def test_restarted_peer_is_detected_and_reconnected() -> None:
    async with calling() as engine:
        credentials = authority().issue(SERVER)
        async with serving(credentials=credentials) as server:
            port = server.port
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            kill(server)
        async with serving(credentials=credentials, port=port) as server:
            open_stream(connection).stream.write(b"hello")
            async with asyncio.timeout(TIMEOUT_SECONDS):
                assert "restarted" in await connection.wait_closed()
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            reader = open_stream(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda state: state.ended)


async def test_datagram_size_follows_the_path_mtu() -> None:
    async with (
        serving() as server,
        calling() as engine,
        UdpRelay(server.port, LinkConditions(max_datagram_bytes=8952)) as relay,
    ):
        connection = await connect_through(relay, engine)
        core = connection._core  # type: ignore[attr-defined]
        reader = open_stream(connection)
        written = 0
        while core._max_datagram_size < 8952:
            reader.stream.write(b"ping")
            written += 4
            await reader.until(lambda state: len(state.data) == written)  # noqa: B023
        # A drop in the path MTU is detected, and no data is lost.
        relay.path = LinkConditions(max_datagram_bytes=1200)
        sent = os.urandom(100_000)
        reader.stream.write(sent, end=True)
        await reader.until(lambda state: state.ended)
        assert bytes(reader.data[written:]) == sent
        assert core._max_datagram_size == 1200


def kill(server: Server) -> None:
    """Stop the server without notifying its peers, as kill -9 does."""
    for port in server.engine._ports:
        port.close()
    server.engine._ports.clear()
