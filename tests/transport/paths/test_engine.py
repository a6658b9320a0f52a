"""The error for a peer to which no path works."""

from __future__ import annotations

import socket

import pytest

from blixard.model.errors import BlixardError, Reason
from blixard.observability.path_metrics import PathMetrics
from blixard.security.peer_id import host_of, id_of, new_peer_key
from blixard.transport.paths.endpoint import Contact, PathEndpoint
from blixard.transport.paths.engine import PathEngine, virtual_address
from blixard.transport.paths.relays import RelayAccess
from blixard.transport.peer_streams import MESSAGES
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.framing import Head
from blixard.transport.quic.peer_streams import QuicPeerStream
from tests.support.security.member_certificates import authority
from tests.support.waiting import until
from tests.transport.quic.harness import CLIENT


async def test_error_names_the_disconnected_relay() -> None:
    with socket.socket() as stopped_relay:
        stopped_relay.bind(("127.0.0.1", 0))
        url, peer = f"https://127.0.0.1:{stopped_relay.getsockname()[1]}", id_of(new_peer_key())
        paths = PathEndpoint(new_peer_key(), RelayAccess(urls=(url,)), None, metrics=PathMetrics())
        engine = PathEngine(authority().issue(CLIENT), paths)
        pool = ConnectionPool(engine, virtual_address(peer), server_name=host_of(peer), target="n3")
        stream = QuicPeerStream(pool, Head(MESSAGES), is_current=lambda: True, on_end=lambda: None)
        try:
            paths.set_contacts({peer: Contact(name="n3", relays=(url,))})
            await until(lambda: paths.relays.status()[0].error, "the connection has failed")
            with pytest.raises(BlixardError) as error:
                await stream.wait_accepted()
        finally:
            await engine.close()
            await paths.close()
    assert error.value.reason == Reason.RELAY_DISCONNECTED
    assert error.value.message == (
        f"cannot reach n3: no direct path works, and no relay is connected: {url} "
        "(cannot connect: Connection refused)"
    )
