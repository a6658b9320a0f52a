"""Port forwarding to a guest, which a loopback server simulates."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest

from blixard.hypervisor.networks import forwarding as module
from blixard.hypervisor.networks.forwarding import PortForwarder, Route
from blixard.model.forward import Forward
from tests.support.raft.engines import free_ports

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Echo all data, and send "bye" after the client's EOF."""
    with suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
        writer.write(b"bye")
    writer.close()


@pytest.fixture
async def route() -> AsyncIterator[Route]:
    async with await asyncio.start_server(echo, "127.0.0.1", 0) as guest:
        port = guest.sockets[0].getsockname()[1]
        forward = Forward(host_address="127.0.0.1", host_port=free_ports(1)[0], guest_port=port)
        yield Route("uuid", forward, "127.0.0.1")


@pytest.fixture
async def forwarding(route: Route) -> AsyncIterator[PortForwarder]:
    forwarder = PortForwarder("lo")
    assert await forwarder.set_routes([route]) == {}
    yield forwarder
    await forwarder.close()


async def connect(route: Route) -> Streams:
    return await asyncio.open_connection("127.0.0.1", route.forward.host_port)


async def round_trip(streams: Streams) -> bytes:
    """Send two bytes and return the reply, or b"" if the connection is closed."""
    try:
        streams[1].write(b"hi")
        return await streams[0].read(2)
    except ConnectionError:
        return b""


@pytest.mark.usefixtures("forwarding")
async def test_data_is_forwarded_both_ways_with_half_close(route: Route) -> None:
    reader, writer = await connect(route)
    data = os.urandom(4 << 20)
    writer.write(data)
    writer.write_eof()
    assert await reader.read() == data + b"bye"
    writer.close()


async def test_connections_end_when_their_route_is_removed(
    route: Route, forwarding: PortForwarder
) -> None:
    streams = await connect(route)
    await forwarding.set_routes([route])
    assert await round_trip(streams) == b"hi"
    await forwarding.set_routes([])
    assert await round_trip(streams) == b""
    streams[1].close()
    with pytest.raises(ConnectionRefusedError):
        await connect(route)
    assert await forwarding.set_routes([route]) == {}, "the port is free again at once"


async def test_port_in_use_by_another_program_is_reported(route: Route) -> None:
    forwarding = PortForwarder("lo")
    with socket.create_server(("127.0.0.1", route.forward.host_port)):
        assert await forwarding.set_routes([route]) == {
            route: "another program on the host is using the port"
        }
    assert await forwarding.set_routes([route]) == {}
    await forwarding.close()


async def test_guest_is_reached_only_through_the_bridge(route: Route) -> None:
    forwarding = PortForwarder("bx-not-there")
    await forwarding.set_routes([route])
    streams = await connect(route)
    assert await round_trip(streams) == b""
    streams[1].close()
    await forwarding.close()


@pytest.mark.usefixtures("forwarding")
async def test_connection_beyond_the_limit_is_closed(
    route: Route, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "CONNECTIONS_MAX", 1)
    first = await connect(route)
    assert await round_trip(first) == b"hi"
    second = await connect(route)
    assert (await round_trip(second), await round_trip(first)) == (b"", b"hi")
    for _, writer in (first, second):
        writer.close()
