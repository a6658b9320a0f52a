"""Connecting by peer ID reaches that peer or fails."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.security import pki
from blixard.security.peer_id import certified_id, ensure_peer_key, host_of, id_of, new_peer_key
from blixard.transport.quic.engine import QuicEngine
from tests.support.security.member_certificates import authority
from tests.transport.quic.engine.harness import ALPNS, CLIENT, SERVER, open_stream, serving


async def test_peer_is_reachable_only_by_its_own_id(tmp_path: Path) -> None:
    keys = tmp_path / "pki"
    node = pki.ensure(keys, identity=SERVER, names=(), now=datetime.now(UTC))
    peer_id = id_of(ensure_peer_key(keys))
    async with serving(credentials=node) as server:
        engine = QuicEngine(node)
        try:
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=host_of(peer_id)
            )
            assert certified_id(connection.certificate) == peer_id
            reader = open_stream(connection)
            reader.stream.write(b"hello", end=True)
            await reader.until(lambda reader: reader.ended)
            assert reader.data == b"hello"
            assert certified_id(server.connections[0].certificate) == peer_id

            with pytest.raises(BlixardError) as caught:
                await engine.connect(
                    server.address, alpn=ALPNS[0], server_name=host_of(id_of(new_peer_key()))
                )
            assert caught.value.code is Code.UNAUTHENTICATED
            assert len(server.connections) == 1
        finally:
            await engine.close()


async def test_peer_without_an_id_is_reachable_only_by_its_node_number() -> None:
    async with serving() as server:
        engine = QuicEngine(authority().issue(CLIENT))
        try:
            connection = await engine.connect(
                server.address, alpn=ALPNS[0], server_name=SERVER.host
            )
            assert certified_id(connection.certificate) == ""
            with pytest.raises(BlixardError) as caught:
                await engine.connect(
                    server.address, alpn=ALPNS[0], server_name=host_of(id_of(new_peer_key()))
                )
            assert caught.value.code is Code.UNAUTHENTICATED
        finally:
            await engine.close()
