"""A gRPC server for asyncio: whose calls each handler has, and which clients there are.

grpc's own takes twice as much processor time a call, most of it in handing each of a call's steps
from its threads to the event loop (docs/decisions/032).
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

from blixard.transport.accepting import Acceptor
from blixard.transport.allowance import Allowance
from blixard.transport.grpc.connection import Connection, Details
from blixard.transport.grpc.turns import Turns
from blixard.transport.limits import Limits

CONNECTIONS_MAX = 8192
"""So many connections are open at once: then the oldest without a call has to go."""

_LAST_WORDS_SECONDS = 0.2
"""How long a server that stops waits for clients to read what is on its way, and to hang up."""


class Listener:
    """Serves generic handlers of grpc's on any number of sockets. The first that knows a path
    has it."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._handlers: list[grpc.GenericRpcHandler] = []
        self._acceptor = Acceptor(self._connection, limits.handshake_seconds)
        self._turns = Turns()
        self._connections: dict[Connection, None] = {}
        self._memory: WeakValueDictionary[str, Allowance] = WeakValueDictionary()

    def add_generic_rpc_handlers(self, handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        """As grpc.aio.Server has it: generated code calls this."""
        self._handlers.extend(handlers)

    def add_registered_method_handlers(self, service: str, handlers: Any) -> None:
        """Generated code tells the same handlers in this way too."""

    def listen(self, listener: socket.socket, context: ssl.SSLContext | None = None) -> None:
        """Accept connections at a socket that is bound."""
        self._acceptor.listen(listener, context)

    async def close(self, grace_seconds: float) -> None:
        """Stop accepting, let calls finish for so long, cancel the rest."""
        await self._acceptor.close()
        there = tuple(self._connections)
        for connection in there:
            connection.leave()
        await _all(grace_seconds, [connection.left for connection in there])
        for connection in there:
            connection.close()
        ended = [connection.ended for connection in there]
        await _all(_LAST_WORDS_SECONDS, ended)
        for connection in tuple(self._connections):
            connection.abort()
        await _all(None, ended)

    def _connection(self, host: str) -> Connection:
        memory = Allowance(self._limits.max_held_bytes)
        if host:
            memory = self._memory.setdefault(host, memory)
        if len(self._connections) >= CONNECTIONS_MAX:
            idle = (connection for connection in self._connections if connection.idle)
            if (oldest := next(idle, None)) is not None:
                oldest.close()
        return Connection(self._find, self._limits, memory, self._turns, self._connections, host)

    def _find(self, details: Details) -> Any:
        for handler in self._handlers:
            if (found := handler.service(details)) is not None:
                return found
        return None


async def _all(seconds: float | None, events: Iterable[asyncio.Event]) -> None:
    """Wait for all of them, but not longer than this."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            for event in events:
                await event.wait()
