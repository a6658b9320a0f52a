"""Accepting connections without letting a flood of them hold up everything else."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import deque
from collections.abc import Callable

import structlog

from blixard.aiokit.tasks import spawn

ARRIVING_MAX = 4096
"""So many clients of a listener may be about to say who they are: then the oldest has to go."""

_BACKLOG = 1024
_RETRY_SECONDS = 1.0
_STEPS = 3
_PAUSE_SECONDS_MAX = 0.01
_SECONDS_EACH = 0.02
_AT_ONCE_MAX = 32

_log = structlog.get_logger(__name__)


class Acceptor:
    """Gives each connection an asyncio.Protocol of its own.

    asyncio's own servers begin all TLS handshakes that there are in one turn of the event loop, at
    half a millisecond each and more; meanwhile nobody hears from a leader. Here they begin one by
    one, none before its client has said something, and half of the time is left to others. Where
    calls make the loop's turns long, several begin together, or newcomers would wait for minutes.

    :param protocol: makes it, given the client's address; that is empty on a Unix socket.
    :param handshake_seconds: how long a client may take until TLS stands.
    """

    def __init__(
        self, protocol: Callable[[str], asyncio.BaseProtocol], handshake_seconds: float
    ) -> None:
        self._protocol = protocol
        self._handshake_seconds = handshake_seconds
        self._accepting: list[asyncio.Task[None]] = []
        self._arriving: dict[asyncio.Task[None], None] = {}
        self._queue = deque[asyncio.Event]()
        self._has_queue = asyncio.Event()

    def listen(self, listener: socket.socket, context: ssl.SSLContext | None = None) -> None:
        """Accept connections at a socket that is bound."""
        listener.setblocking(False)
        listener.listen(_BACKLOG)
        if not self._accepting:
            self._accepting.append(spawn(self._let_in(), name="accept", on_failure=_failed))
        self._accepting.append(
            spawn(self._accept(listener, context), name="accept", on_failure=_failed)
        )

    async def close(self) -> None:
        """Accept no more; who is about to come in has to go."""
        ending = [*self._accepting, *self._arriving]
        self._accepting.clear()
        for task in ending:
            task.cancel()
        await asyncio.gather(*ending, return_exceptions=True)

    async def _accept(self, listener: socket.socket, context: ssl.SSLContext | None) -> None:
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                try:
                    sock, address = await loop.sock_accept(listener)
                except ConnectionAbortedError:
                    continue
                except OSError as error:  # no more files may be open
                    _log.warning("a connection was not accepted", error=str(error))
                    await asyncio.sleep(_RETRY_SECONDS)
                    continue
                task = spawn(
                    self._arrive(sock, address[0] if address else "", context),
                    name="arrival",
                    on_failure=_left,
                )
                self._arriving[task] = None
                task.add_done_callback(self._arriving.pop)
                if len(self._arriving) > ARRIVING_MAX:
                    next(iter(self._arriving)).cancel()
                await asyncio.sleep(0)

    async def _arrive(self, sock: socket.socket, host: str, context: ssl.SSLContext | None) -> None:
        if context is not None:
            try:
                await self._speaks(sock)
            except BaseException:
                sock.close()
                raise
        await asyncio.get_running_loop().connect_accepted_socket(
            lambda: self._protocol(host),
            sock,
            ssl=context,
            ssl_handshake_timeout=self._handshake_seconds if context else None,
        )

    async def _speaks(self, sock: socket.socket) -> None:
        """Wait for a client's first bytes, and for its turn. :raises TimeoutError: without any."""
        loop = asyncio.get_running_loop()
        said = asyncio.Event()
        loop.add_reader(sock, said.set)
        try:
            async with asyncio.timeout(self._handshake_seconds):
                await said.wait()
        finally:
            loop.remove_reader(sock)
        self._queue.append(turn := asyncio.Event())
        self._has_queue.set()
        await turn.wait()

    async def _let_in(self) -> None:
        """Give turns: to one client, or one for each `_SECONDS_EACH` of the last round."""
        loop, at_once = asyncio.get_running_loop(), 1
        while True:
            if not self._queue:
                at_once = 1
                self._has_queue.clear()
                await self._has_queue.wait()
            for _ in range(min(at_once, len(self._queue))):
                self._queue.popleft().set()
            begun = loop.time()
            for _ in range(_STEPS):  # in which these have their handshakes
                await asyncio.sleep(0)
            await asyncio.sleep(min(loop.time() - begun, _PAUSE_SECONDS_MAX))
            at_once = min(max(1, int((loop.time() - begun) / _SECONDS_EACH)), _AT_ONCE_MAX)


def _left(error: BaseException) -> None:
    # Clients that say nothing, or nothing of TLS, or leave: as many as they like.
    if not isinstance(error, OSError):  # which ssl.SSLError and TimeoutError are
        _failed(error)


def _failed(error: BaseException) -> None:
    _log.error("accepting connections met a defect", exc_info=error)
