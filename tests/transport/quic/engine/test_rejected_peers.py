"""Who is turned away: aioquic lets most of these in, so each is shown, whatever the ALPN."""

from __future__ import annotations

import asyncio
import datetime
from contextlib import suppress

import msgspec
import pytest
from aioquic.asyncio import connect
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.packet import QuicProtocolVersion

from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine import QuicEngine, refusals
from blixard.transport.quic.ports import Connection
from tests.support.security.member_certificates import Authority, authority, member
from tests.transport.quic.engine.harness import (
    ALPNS,
    CLIENT,
    PATIENCE,
    SERVER,
    Server,
    calling,
    opened,
    serving,
)

each_alpn = pytest.mark.parametrize("alpn", ALPNS)


async def refused(
    server: Server, credentials: NodeCredentials, alpn: str = ALPNS[0], name: str = SERVER.host
) -> BlixardError:
    """Why a client with these credentials gets no connection."""
    engine = QuicEngine(credentials)
    try:
        with pytest.raises(BlixardError) as caught:
            await engine.connect(server.address, alpn=alpn, server_name=name)
        return caught.value
    finally:
        await engine.close()


def bearing(other: NodeCredentials) -> NodeCredentials:
    """The credentials of somebody who trusts our CA and shows this certificate."""
    ours = authority().issue(CLIENT)
    return msgspec.structs.replace(ours, cert_pem=other.cert_pem, key_pem=other.key_pem)


@each_alpn
async def test_a_client_without_a_certificate(alpn: str) -> None:
    async with serving() as server:
        configuration = QuicConfiguration(
            alpn_protocols=[alpn],
            cadata=authority().issue(CLIENT).ca_cert_pem,
            server_name=SERVER.host,
        )
        async with connect("127.0.0.1", server.port, configuration=configuration) as client:
            await client.wait_closed()
        assert server.refused == [refusals.NO_CERTIFICATE]
        assert not server.connections


@each_alpn
async def test_a_certificate_of_another_ca(alpn: str) -> None:
    async with serving() as server:
        error = await refused(server, bearing(Authority().issue(CLIENT)), alpn)
        assert error.code is Code.UNAUTHENTICATED
        assert server.refused == [refusals.BAD_CERTIFICATE]
        assert not server.connections


@each_alpn
async def test_a_certificate_that_has_expired(alpn: str) -> None:
    async with serving() as server:
        old = authority().issue(CLIENT, expires_in=datetime.timedelta(minutes=-1))
        error = await refused(server, old, alpn)
        assert error.code is Code.UNAUTHENTICATED
        assert "expired" in error.message
        assert server.refused == [refusals.BAD_CERTIFICATE]
        assert not server.connections


async def test_a_connection_ends_with_the_certificate_that_it_was_made_with() -> None:
    async with serving() as server:
        for seconds in (2, 8, 32):  # on a busy machine the first may be over too soon
            short = authority().issue(CLIENT, expires_in=datetime.timedelta(seconds=seconds))
            engine = QuicEngine(short)
            with suppress(BlixardError):
                connection = await engine.connect(
                    server.address, alpn=ALPNS[0], server_name=SERVER.host
                )
                break
        async with asyncio.timeout(PATIENCE):
            assert "expired" in await connection.wait_closed()
        engine.present(authority().issue(CLIENT))
        await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        await engine.close()


async def test_an_unknown_alpn() -> None:
    async with serving() as server:
        error = await refused(server, authority().issue(CLIENT), "blixard/nothing/1")
        assert error.code is Code.UNSUPPORTED
        assert server.refused == [refusals.UNKNOWN_ALPN]


async def test_an_unknown_version_of_quic() -> None:
    async with serving() as server:
        configuration = QuicConfiguration(
            alpn_protocols=[ALPNS[0]], supported_versions=[QuicProtocolVersion.VERSION_2]
        )
        with pytest.raises(ConnectionError):
            async with connect("127.0.0.1", server.port, configuration=configuration):
                pass
    # Once for each datagram of the greeting.
    assert set(server.refused) == {refusals.UNKNOWN_VERSION}


async def test_whom_the_listener_refuses_hears_why() -> None:
    def accept(_: Connection) -> None:
        raise BlixardError(Code.PERMISSION_DENIED, "n2 is no member of this cluster")

    async with serving() as server:
        port = await server.engine.listen("127.0.0.1", 0, alpns=ALPNS, accept=accept)
        server.port = port
        error = await refused(server, authority().issue(CLIENT))
        assert error.code is Code.PERMISSION_DENIED
        assert "n2 is no member of this cluster" in error.message


async def test_a_client_refuses_a_server_of_another_ca_and_of_another_name() -> None:
    async with serving() as server:
        error = await refused(server, Authority().issue(CLIENT))
        assert error.code is Code.UNAUTHENTICATED
        error = await refused(server, authority().issue(CLIENT), name=member(3).host)
        assert error.code is Code.UNAUTHENTICATED
        assert not server.connections


async def test_streams_that_the_other_side_does_not_take_are_reset() -> None:
    """Only who listens takes streams."""
    async with serving() as server, calling() as engine:
        await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(server.connections[0])
        reader.stream.write(b"hello")
        await reader.until(lambda one: one.code is not None)
