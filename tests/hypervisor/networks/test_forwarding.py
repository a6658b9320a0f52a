"""Ports that lead to a guest, which a server on loopback stands for."""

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

Ends = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Says everything back, and a last word after the other side has ended."""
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
    made = PortForwarder("lo")
    assert await made.set_routes([route]) == {}
    yield made
    await made.close()


async def connect(route: Route) -> Ends:
    return await asyncio.open_connection("127.0.0.1", route.forward.host_port)


async def says(ends: Ends) -> bytes:
    """What comes back for a word; nothing where the connection was ended."""
    try:
        ends[1].write(b"hi")
        return await ends[0].read(2)
    except ConnectionError:
        return b""


@pytest.mark.usefixtures("forwarding")
async def test_all_bytes_pass_both_ways_and_one_side_can_end_first(route: Route) -> None:
    reader, writer = await connect(route)
    data = os.urandom(4 << 20)
    writer.write(data)
    writer.write_eof()
    assert await reader.read() == data + b"bye"
    writer.close()


async def test_connections_last_as_long_as_their_port(
    route: Route, forwarding: PortForwarder
) -> None:
    ends = await connect(route)
    await forwarding.set_routes([route])
    assert await says(ends) == b"hi"
    await forwarding.set_routes([])
    assert await says(ends) == b""
    ends[1].close()
    with pytest.raises(ConnectionRefusedError):
        await connect(route)
    assert await forwarding.set_routes([route]) == {}, "the port is free again at once"


async def test_a_port_of_another_program_is_left_to_it(route: Route) -> None:
    forwarding = PortForwarder("lo")
    with socket.create_server(("127.0.0.1", route.forward.host_port)):
        assert await forwarding.set_routes([route]) == {route: "another program on the host is using the port"}
    assert await forwarding.set_routes([route]) == {}
    await forwarding.close()


async def test_nobody_is_reached_but_by_the_bridge(route: Route) -> None:
    forwarding = PortForwarder("bx-not-there")
    await forwarding.set_routes([route])
    ends = await connect(route)
    assert await says(ends) == b""
    ends[1].close()
    await forwarding.close()


@pytest.mark.usefixtures("forwarding")
async def test_one_connection_too_many_is_ended(
    route: Route, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "CONNECTIONS_MAX", 1)
    first = await connect(route)
    assert await says(first) == b"hi"
    second = await connect(route)
    assert (await says(second), await says(first)) == (b"", b"hi")
    for _, writer in (first, second):
        writer.close()
