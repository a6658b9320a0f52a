"""Connections and streams over real sockets."""

from __future__ import annotations

import os
import resource

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import identity_of
from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.ports import PeerAddress
from tests.transport.quic.engine.harness import ALPNS, CLIENT, SERVER, calling, opened, serving


async def test_both_sides_know_each_other_and_streams_carry_bytes_both_ways() -> None:
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[1], server_name=SERVER.host)
        assert identity_of(connection.certificate) == SERVER
        assert connection.alpn == ALPNS[1]
        there = server.connections[0]
        assert identity_of(there.certificate) == CLIENT
        assert there.alpn == ALPNS[1]

        sent = os.urandom(3_000_000)
        reader = opened(connection)
        reader.stream.write(sent, end=True)
        await reader.until(lambda one: one.ended)
        assert bytes(reader.data) == sent


async def test_many_streams_at_a_time_do_not_mix() -> None:
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        readers = [opened(connection) for _ in range(3000)]
        for number, reader in enumerate(readers):
            reader.stream.write(b"%d" % number, end=True)
        for number, reader in enumerate(readers):
            await reader.until(lambda one: one.ended)
            assert reader.data == b"%d" % number


async def test_keys_change_before_they_are_worn_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(CoreConnection, "packets_per_key", 100)
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        keys = connection._core._one_rtt_keys()[1]  # type: ignore[attr-defined]
        first = keys.send.secret
        reader = opened(connection)
        sent = os.urandom(200_000)
        while keys.send.secret == first or len(reader.data) < 20 * len(sent):
            reader.stream.write(sent)
            seen = len(reader.data)
            await reader.until(lambda one: len(one.data) == seen + len(sent))  # noqa: B023
            assert reader.data.endswith(sent)


@pytest.mark.parametrize("host", ["::1", "::", "0.0.0.0"])
async def test_every_kind_of_address(host: str) -> None:
    async with serving() as server, calling() as engine:
        port = await server.engine.listen(host, 0, alpns=ALPNS, accept=server.accept)
        for there in {"::1": ["::1"], "::": ["::1", "127.0.0.1"]}.get(host, ["127.0.0.1"]):
            connection = await engine.connect(
                PeerAddress(there, port), alpn=ALPNS[0], server_name=SERVER.host
            )
            reader = opened(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda one: one.ended)


async def test_a_name_with_several_addresses() -> None:
    """Only one of them has the port."""
    async with serving() as server, calling() as engine:
        await engine.connect(
            PeerAddress("localhost", server.port), alpn=ALPNS[0], server_name=SERVER.host
        )


async def test_a_host_that_gives_no_socket_is_said_like_any_other_failure() -> None:
    """Callers take another transport then, which they do for no other kind of error."""
    there = PeerAddress("127.0.0.1", 9)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with calling() as engine:
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            with pytest.raises(BlixardError, match="1:9: Too many open files") as caught:
                await engine.connect(there, alpn=ALPNS[0], server_name=SERVER.host)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert caught.value.code is Code.UNAVAILABLE
