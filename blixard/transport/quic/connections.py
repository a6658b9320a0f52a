"""A client's connections to one peer: one per ALPN protocol, created on demand and reused."""

from __future__ import annotations

import asyncio

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code, Reason
from blixard.transport.quic.framed_stream import FramedStream
from blixard.transport.quic.ports import Connection, Engine, PeerAddress
from blixard.transport.unreachable import NotSent, unavailable


class ConnectionPool:
    """Opens streams to a peer. `target` is the peer's name in error messages.

    :param server_name: the name that the peer's certificate must contain.
    """

    def __init__(
        self, engine: Engine, address: PeerAddress, *, server_name: str, target: str = ""
    ) -> None:
        self._engine = engine
        self._address = address
        self._server_name = server_name
        self._by_alpn: dict[str, Connection] = {}
        self._connecting: dict[str, asyncio.Task[None]] = {}
        host = f"[{address.host}]" if ":" in address.host else address.host
        self.target = target or f"{host}:{address.port}"

    def try_open(self, alpn: str, framed: FramedStream) -> bool:
        """Open a stream for `framed` on an existing connection. Return False if there is none."""
        connection = self._by_alpn.get(alpn)
        if connection is None:
            return False
        try:
            framed.stream = connection.open(framed)
        except BlixardError:  # the connection has ended
            del self._by_alpn[alpn]
            return False
        return True

    async def open(self, alpn: str, framed: FramedStream) -> None:
        """Open a stream for `framed`.

        :raises NotSent: if connecting fails. The error code comes from `Engine.connect`.
        """
        while not self.try_open(alpn, framed):
            task = self._connecting.get(alpn)
            if task is None:
                task = spawn(self._connect(alpn), name=f"connect {alpn}", on_failure=_ignore_error)
                self._connecting[alpn] = task
            # All waiters share the attempt, so one waiter's cancellation must not cancel it.
            await asyncio.wait({task})
            if task.cancelled():
                error = unavailable(self.target, "the connection was closed")
                raise NotSent(error.code, error.message)
            task.result()

    def close(self) -> None:
        """Close all connections and end their calls."""
        for task in self._connecting.values():
            task.cancel()
        for connection in self._by_alpn.values():
            connection.close()
        self._by_alpn.clear()

    async def _connect(self, alpn: str) -> None:
        try:
            self._by_alpn[alpn] = await self._engine.connect(
                self._address, alpn=alpn, server_name=self._server_name
            )
        except BlixardError as error:
            message = error.message
            if error.reason == Reason.RELAY_DISCONNECTED:
                message = f"cannot reach {self.target}: {message}"
            elif error.code is Code.UNAVAILABLE:
                reason = message.removeprefix(f"{self.target}: ")
                message = unavailable(self.target, reason).message
            raise NotSent(error.code, message, reason=error.reason) from error
        finally:
            del self._connecting[alpn]


def _ignore_error(error: BaseException) -> None:
    """Ignore the error: the tasks that wait for the connection receive it."""
