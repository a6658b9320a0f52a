"""Accepts connections and paces TLS handshakes, so that a flood cannot starve the event loop."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import deque
from collections.abc import Callable
from weakref import WeakValueDictionary

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.transport.client_hello import PEEK_BYTES

TlsContext = ssl.SSLContext | Callable[[bytes], ssl.SSLContext]
"""A listener's TLS context, or a function that selects the context from a client's first bytes."""

PENDING_MAX = 4096
"""Maximum number of connections in setup per acceptor. Beyond that, the oldest is dropped."""

_BACKLOG = 1024
_RETRY_SECONDS = 1.0
_LOOP_ITERATIONS = 4
"""The number of event loop iterations between starting a handshake and sending the ServerHello."""
_PAUSE_SECONDS_MAX = 0.01
_SECONDS_PER_HANDSHAKE = 0.02
_BATCH_MAX = 32

_log = structlog.get_logger(__name__)
_turns: WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakValueDictionary()


class Acceptor:
    """Accepts connections and creates an asyncio.Protocol for each.

    asyncio's servers start all pending TLS handshakes in one event loop iteration. Each handshake
    takes half a millisecond or more, so a burst would delay the Raft leader's heartbeats. This
    class starts handshakes one at a time, only after the client has sent data, and leaves half of
    the time to other tasks.

    The exception is a busy event loop with long iterations. The class then starts several
    handshakes together, because new clients would otherwise wait for minutes.

    :param protocol: creates the protocol from the client's address (empty on a Unix socket).
    :param handshake_seconds: how long a client may take to establish TLS.
    """

    def __init__(
        self, protocol: Callable[[str], asyncio.BaseProtocol], handshake_seconds: float
    ) -> None:
        self._protocol = protocol
        self._handshake_seconds = handshake_seconds
        self._accept_tasks: list[asyncio.Task[None]] = []
        self._setup_tasks: dict[asyncio.Task[None], None] = {}
        self._queue = deque[asyncio.Event]()
        self._queue_not_empty = asyncio.Event()

    def listen(self, listener: socket.socket, context: TlsContext | None = None) -> None:
        """Start accepting connections on a bound socket."""
        listener.setblocking(False)
        listener.listen(_BACKLOG)
        if not self._accept_tasks:
            self._accept_tasks.append(
                spawn(self._release_handshakes(), name="accept", on_failure=_log_failure)
            )
        self._accept_tasks.append(
            spawn(self._accept(listener, context), name="accept", on_failure=_log_failure)
        )

    async def close(self) -> None:
        """Stop accepting, and drop the connections that are still being set up."""
        tasks = [*self._accept_tasks, *self._setup_tasks]
        self._accept_tasks.clear()
        await cancel_all(*tasks)

    async def _accept(self, listener: socket.socket, context: TlsContext | None) -> None:
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                try:
                    sock, address = await loop.sock_accept(listener)
                except ConnectionAbortedError:
                    continue
                except OSError as error:  # typically out of file descriptors
                    _log.warning("failed to accept a connection", error=str(error))
                    await asyncio.sleep(_RETRY_SECONDS)
                    continue
                task = spawn(
                    self._set_up(sock, address[0] if address else "", context),
                    name="arrival",
                    on_failure=_on_setup_failure,
                )
                self._setup_tasks[task] = None
                task.add_done_callback(self._setup_tasks.pop)
                if len(self._setup_tasks) > PENDING_MAX:
                    next(iter(self._setup_tasks)).cancel()
                await asyncio.sleep(0)

    async def _set_up(self, sock: socket.socket, host: str, context: TlsContext | None) -> None:
        if context is not None:
            try:
                await self._wait_for_handshake_slot(sock)
                if not isinstance(context, ssl.SSLContext):
                    context = context(sock.recv(PEEK_BYTES, socket.MSG_PEEK))
            except BaseException:
                sock.close()
                raise
        await asyncio.get_running_loop().connect_accepted_socket(
            lambda: self._protocol(host),
            sock,
            ssl=context,
            ssl_handshake_timeout=self._handshake_seconds if context else None,
        )

    async def _wait_for_handshake_slot(self, sock: socket.socket) -> None:
        """Wait for a client's first bytes, then for a handshake slot.

        :raises TimeoutError: if the client sends nothing.
        """
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        loop.add_reader(sock, readable.set)
        try:
            async with asyncio.timeout(self._handshake_seconds):
                await readable.wait()
        finally:
            loop.remove_reader(sock)
        self._queue.append(slot := asyncio.Event())
        self._queue_not_empty.set()
        await slot.wait()

    async def _release_handshakes(self) -> None:
        """Start the queued handshakes in rounds.

        After each round, this method measures how long an event loop iteration takes. The longer
        the iteration, the more handshakes the next round starts. No handshake is started during the
        measurement. Otherwise the handshakes themselves would slow the loop, and each round would
        be larger than the previous round. For the same reason, acceptors that share an event loop
        take turns.
        """
        loop, batch_size = asyncio.get_running_loop(), 1
        turn = _turns.setdefault(loop, asyncio.Lock())
        while True:
            if not self._queue:
                batch_size = 1
                self._queue_not_empty.clear()
                await self._queue_not_empty.wait()
            async with turn:
                for _ in range(min(batch_size, len(self._queue))):
                    self._queue.popleft().set()
                with_handshakes = await _time_iterations()
                without_handshakes = await _time_iterations()
                await asyncio.sleep(min(with_handshakes - without_handshakes, _PAUSE_SECONDS_MAX))
            batch_size = min(
                max(1, int(2 * without_handshakes / _SECONDS_PER_HANDSHAKE)), _BATCH_MAX
            )


async def _time_iterations() -> float:
    """Let the event loop run `_LOOP_ITERATIONS` times, and return the elapsed seconds."""
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    for _ in range(_LOOP_ITERATIONS):
        await asyncio.sleep(0)
    return loop.time() - started_at


def _on_setup_failure(error: BaseException) -> None:
    # Clients that stay silent, do not use TLS or disconnect are not logged, because they could
    # flood the log.
    if not isinstance(error, OSError):  # includes ssl.SSLError and TimeoutError
        _log_failure(error)


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while accepting connections", exc_info=error)
