"""Serves JoinCluster to hosts that have an enrolment token but no certificate from the CA yet."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code
from blixard.security import enrolment
from blixard.services.base.call import Dispatcher
from blixard.transport.calls import Observer, Origin, authenticate
from blixard.transport.limits import Limits
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.framing import Head
from blixard.transport.quic.ports import Connection, Reader, Stream

CONNECTIONS_MAX = 32
CONNECTION_SECONDS = 90.0
_JOIN_METHOD = "ClusterService/JoinCluster"
_LIMITS = Limits(max_request_bytes=64 * 1024, max_caller_memory_bytes=1024 * 1024)


class JoinServer:
    """Accepts unauthenticated connections, which are limited in number, lifetime and memory."""

    def __init__(self, dispatcher: Dispatcher, observer: Observer) -> None:
        self._dispatcher = dispatcher
        self._server = CallServer(
            dispatcher, lambda _: self._identify, observer=observer, limits=_LIMITS
        )
        self._connections: dict[Connection, None] = {}

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """Admit a connection. At the limit, the oldest connection is closed."""
        if len(self._connections) >= CONNECTIONS_MAX:
            oldest = next(iter(self._connections))
            del self._connections[oldest]
            oldest.close(reason="too many hosts are joining")
        self._connections[connection] = None
        spawn(self._expire(connection), name="join connection", on_failure=lambda _: None)
        return self._server.accept(connection)

    async def _expire(self, connection: Connection) -> None:
        try:
            await asyncio.wait_for(connection.wait_closed(), CONNECTION_SECONDS)
        except TimeoutError:
            connection.close(reason="joining took too long")
        finally:
            self._connections.pop(connection, None)

    def _identify(self, head: Head) -> Origin:
        is_enrolment = head.authorization.startswith(f"Bearer {enrolment.PREFIX}")
        if head.method != _JOIN_METHOD or not is_enrolment:
            raise BlixardError(
                Code.UNAUTHENTICATED,
                "without a certificate from the cluster's CA, a host can only join, and needs an "
                "enrolment token for that",
            )
        return Origin(authenticate(self._dispatcher, head.authorization))
