"""A gRPC server on asyncio: routes calls to handlers and tracks the connections.

grpc's own server needs twice the CPU time per call, mostly to pass each step of a call from its
threads to the event loop (docs/design/transports.md#the-api-server).
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Iterable
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

import grpc

from blixard.transport.acceptor import Acceptor
from blixard.transport.grpc.connection import CallDetails, Connection
from blixard.transport.grpc.frame_quota import FrameQuota
from blixard.transport.limits import Limits
from blixard.transport.memory_budget import MemoryBudget

CONNECTIONS_MAX = 8192
"""Maximum number of open connections. At the limit, the oldest idle connection is closed."""

_LINGER_SECONDS = 0.2
"""How long a stopping server waits for clients to read the remaining output and disconnect."""


class Listener:
    """Serves grpc generic handlers on any number of sockets. The first matching handler wins."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._handlers: list[grpc.GenericRpcHandler] = []
        self._acceptor = Acceptor(self._new_connection, limits.handshake_seconds)
        self._frame_quota = FrameQuota()
        self._connections: dict[Connection, None] = {}
        self._budgets: WeakValueDictionary[str, MemoryBudget] = WeakValueDictionary()

    def add_generic_rpc_handlers(self, handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        """Register handlers, as grpc.aio.Server does. Generated code calls this method."""
        self._handlers.extend(handlers)

    def add_registered_method_handlers(self, service: str, handlers: Any) -> None:
        """Do nothing: generated code also registers these handlers as generic handlers."""

    def listen(self, listener: socket.socket, context: ssl.SSLContext | None = None) -> None:
        """Start accepting connections on a bound socket."""
        self._acceptor.listen(listener, context)

    async def close(self, grace_seconds: float) -> None:
        """Stop accepting, let calls finish for `grace_seconds`, and cancel the rest."""
        await self._acceptor.close()
        connections = tuple(self._connections)
        for connection in connections:
            connection.drain()
        await _wait_all(grace_seconds, [connection.disconnected for connection in connections])
        for connection in connections:
            connection.close()
        ended = [connection.finished for connection in connections]
        await _wait_all(_LINGER_SECONDS, ended)
        for connection in tuple(self._connections):
            connection.abort()
        await _wait_all(None, ended)

    def _new_connection(self, host: str) -> Connection:
        memory = MemoryBudget(self._limits.max_caller_memory_bytes)
        if host:
            memory = self._budgets.setdefault(host, memory)
        if len(self._connections) >= CONNECTIONS_MAX:
            idle = (connection for connection in self._connections if connection.is_idle)
            if (oldest := next(idle, None)) is not None:
                oldest.close()
        return Connection(
            self._find_handler, self._limits, memory, self._frame_quota, self._connections, host
        )

    def _find_handler(self, details: CallDetails) -> Any:
        for handler in self._handlers:
            if (method_handler := handler.service(details)) is not None:
                return method_handler
        return None


async def _wait_all(seconds: float | None, events: Iterable[asyncio.Event]) -> None:
    """Wait for all events, for at most `seconds`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            for event in events:
                await event.wait()
