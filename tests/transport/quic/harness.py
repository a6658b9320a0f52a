"""A node that serves calls over QUIC on 127.0.0.1, and its clients."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Dispatcher
from blixard.transport.admission import Admission
from blixard.transport.calls import Observer, null_observer
from blixard.transport.limits import Limits
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine, Settings
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.security.member_certificates import authority, member

HOST = "127.0.0.1"
SERVER, CLIENT = member(1), member(2)
INCARNATION = 7
LONG_TIMEOUTS = Settings(idle_seconds=60.0)
"""A busy host can delay a response for longer than the default idle timeout."""


class Served:
    """Node 1. Node 2 is a member until its number is added to `removed`."""

    def __init__(self, dispatcher: Dispatcher, observer: Observer, limits: Limits | None) -> None:
        self.removed: set[int] = set()
        self.refused: list[str] = []
        self.connections: list[str] = []
        self.port = 0
        self.engine = QuicEngine(authority().issue(SERVER), settings=LONG_TIMEOUTS)
        admission = Admission(
            SERVER,
            incarnation=INCARNATION,
            is_member=lambda name, number: name == "n2" and number not in self.removed,
            on_refusal=self.refused.append,
        )
        self.authenticator = QuicAuthenticator(dispatcher, admission)
        self._server = CallServer(dispatcher, self._admit, observer=observer, limits=limits)

    async def listen(self) -> None:
        alpns = tuple(ALPNS.values())
        accept = self._server.accept
        self.port = await self.engine.listen(HOST, self.port, alpns=alpns, accept=accept)

    async def close(self, grace_seconds: float) -> None:
        await self.engine.close(grace_seconds=grace_seconds)
        await self._server.wait_idle()

    def _admit(self, connection: Connection):  # type: ignore[no-untyped-def]
        self.connections.append(connection.alpn)
        return self.authenticator.admit(connection)


@asynccontextmanager
async def serving(
    dispatcher: Dispatcher, *, observer: Observer = null_observer, limits: Limits | None = None
) -> AsyncIterator[Served]:
    served = Served(dispatcher, observer, limits)
    await served.listen()
    try:
        yield served
    finally:
        await served.close(0.5)


@asynccontextmanager
async def calling(credentials: NodeCredentials | None = None) -> AsyncIterator[QuicEngine]:
    """Start a client engine with `credentials`, by default those of node 2."""
    engine = QuicEngine(credentials or authority().issue(CLIENT), settings=LONG_TIMEOUTS)
    try:
        yield engine
    finally:
        await engine.close()


def client(engine: QuicEngine, port: int, *, token: str = "") -> QuicClient:
    pool = ConnectionPool(engine, PeerAddress(HOST, port), server_name=SERVER.host)
    return QuicClient(pool, token=token, incarnation=INCARNATION)
