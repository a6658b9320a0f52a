"""Peers that must be rejected. aioquic accepts most of them by default, so each case is tested."""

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
    SERVER,
    TIMEOUT_SECONDS,
    Server,
    calling,
    open_stream,
    serving,
)

each_alpn = pytest.mark.parametrize("alpn", ALPNS)


async def connect_error(
    server: Server, credentials: NodeCredentials, alpn: str = ALPNS[0], name: str = SERVER.host
) -> BlixardError:
    """Return the error that a client with these credentials gets when it connects."""
    engine = QuicEngine(credentials)
    try:
        with pytest.raises(BlixardError) as caught:
            await engine.connect(server.address, alpn=alpn, server_name=name)
        return caught.value
    finally:
        await engine.close()


def presenting(other: NodeCredentials) -> NodeCredentials:
    """Return credentials that trust our CA but present the certificate of `other`."""
    ours = authority().issue(CLIENT)
    return msgspec.structs.replace(ours, cert_pem=other.cert_pem, key_pem=other.key_pem)


@each_alpn
async def test_client_without_a_certificate_is_rejected(alpn: str) -> None:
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
async def test_certificate_of_another_ca_is_rejected(alpn: str) -> None:
    async with serving() as server:
        error = await connect_error(server, presenting(Authority().issue(CLIENT)), alpn)
        assert error.code is Code.UNAUTHENTICATED
        assert server.refused == [refusals.BAD_CERTIFICATE]
        assert not server.connections


@each_alpn
async def test_expired_certificate_is_rejected(alpn: str) -> None:
    async with serving() as server:
        old = authority().issue(CLIENT, expires_in=datetime.timedelta(minutes=-1))
        error = await connect_error(server, old, alpn)
        assert error.code is Code.UNAUTHENTICATED
        assert "expired" in error.message
        assert server.refused == [refusals.BAD_CERTIFICATE]
        assert not server.connections


async def test_connection_ends_when_its_certificate_expires() -> None:
    async with serving() as server:
        for seconds in (2, 8, 32):  # on a busy host, a short lifetime can expire too early
            short = authority().issue(CLIENT, expires_in=datetime.timedelta(seconds=seconds))
            engine = QuicEngine(short)
            with suppress(BlixardError):
                connection = await engine.connect(
                    server.address, alpn=ALPNS[0], server_name=SERVER.host
                )
                break
        async with asyncio.timeout(TIMEOUT_SECONDS):
            assert "expired" in await connection.wait_closed()
        engine.present(authority().issue(CLIENT))
        await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        await engine.close()


async def test_unknown_alpn_is_rejected() -> None:
    async with serving() as server:
        error = await connect_error(server, authority().issue(CLIENT), "blixard/nothing/1")
        assert error.code is Code.UNSUPPORTED
        assert server.refused == [refusals.UNKNOWN_ALPN]


async def test_unknown_quic_version_is_rejected() -> None:
    async with serving() as server:
        configuration = QuicConfiguration(
            alpn_protocols=[ALPNS[0]], supported_versions=[QuicProtocolVersion.VERSION_2]
        )
        with pytest.raises(ConnectionError):
            async with connect("127.0.0.1", server.port, configuration=configuration):
                pass
    # The rejection is counted once for each datagram of the ClientHello.
    assert set(server.refused) == {refusals.UNKNOWN_VERSION}


async def test_rejected_client_receives_the_listeners_error() -> None:
    def accept(_: Connection) -> None:
        raise BlixardError(Code.PERMISSION_DENIED, "n2 is not a member of this cluster")

    async with serving() as server:
        port = await server.engine.listen("127.0.0.1", 0, alpns=ALPNS, accept=accept)
        server.port = port
        error = await connect_error(server, authority().issue(CLIENT))
        assert error.code is Code.PERMISSION_DENIED
        assert "n2 is not a member of this cluster" in error.message


async def test_a_client_refuses_a_server_of_another_ca_and_of_another_name() -> None:
    async with serving() as server:
        error = await connect_error(server, Authority().issue(CLIENT))
        assert error.code is Code.UNAUTHENTICATED
        error = await connect_error(server, authority().issue(CLIENT), name=member(3).host)
        assert error.code is Code.UNAUTHENTICATED
        assert not server.connections


async def test_streams_opened_by_the_server_are_reset() -> None:
    """Only the listening side accepts streams."""
    async with serving() as server, calling() as engine:
        await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(server.connections[0])
        reader.stream.write(b"hello")
        await reader.until(lambda state: state.code is not None)
