"""Implements both ends of peer streams (long-lived frame streams between nodes) over QUIC.

Each peer stream uses one QUIC stream, with the same framing as an API call.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from weakref import WeakSet

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code, invalid
from blixard.security.node_identity import identity_of
from blixard.transport.peer_streams import IMAGE, PURPOSES, SNAPSHOT, ServeStream
from blixard.transport.quic import framing
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.framed_stream import FramedStream
from blixard.transport.quic.framing import VERSION, FrameKind, FrameParser, Head
from blixard.transport.quic.ports import Connection, Reader, Stream
from blixard.transport.unreachable import unavailable

ALPN = f"blixard/raft/{VERSION}"
# Snapshots and images use separate connections, so as not to share Raft's congestion window.
SNAPSHOT_ALPN = f"blixard/raft-snapshot/{VERSION}"
IMAGE_ALPN = f"blixard/image-line/{VERSION}"
ALPNS = (ALPN, SNAPSHOT_ALPN, IMAGE_ALPN)
_ALPN_BY_PURPOSE = {SNAPSHOT: SNAPSHOT_ALPN, IMAGE: IMAGE_ALPN}

_log = structlog.get_logger(__name__)


class QuicPeerStream:
    """Implements `blixard.transport.peer_streams.PeerStream`.

    :param is_current: returns False once a newer pool has replaced `connections`.
    """

    def __init__(
        self,
        connections: ConnectionPool,
        head: Head,
        *,
        is_current: Callable[[], bool],
        on_end: Callable[[], None],
    ) -> None:
        self._connections = connections
        self._head = head
        self._is_current = is_current
        self._framed = _NotifyingStream(FrameParser(), self._on_reset, on_end)
        self._started = False

    @property
    def target(self) -> str:
        """See `PeerStream`."""
        return self._connections.target

    @property
    def is_superseded(self) -> bool:
        """Whether a newer connection to the node has replaced this one."""
        return not self._is_current()

    async def wait_accepted(self) -> None:
        """Wait until the peer admits this node."""
        alpn = _ALPN_BY_PURPOSE.get(self._head.method, ALPN)
        if not self._connections.try_open(alpn, self._framed):
            await self._connections.open(alpn, self._framed)
        self._started = True
        await self._framed.send(framing.encode_opening(self._head, b""))
        await self.read()

    async def read(self) -> bytes:
        """Return the next frame. Raises a BlixardError if the stream has ended."""
        return self._frame_content(await self._framed.read_frame())

    async def write(self, frame: bytes) -> None:
        """Send a frame and wait for buffer space."""
        self.check()
        await self._framed.send(framing.encode_message(frame))

    def check(self) -> None:
        """Raise the error that ended the stream, if the stream has ended."""
        if self._framed.error is not None:
            raise self._framed.error
        if self._framed.ended:
            self._frame_content(self._framed.poll_frame())
            raise unavailable(self.target, "the peer stream has ended")

    async def finish(self) -> None:
        """Stop sending, and wait until the peer has read everything."""
        self._framed.end()
        while (frame := await self._framed.read_frame()) is not None:
            self._frame_content(frame)

    def close(self) -> None:
        """Close the stream."""
        if self._started:
            self._framed.abandon()

    def _frame_content(self, frame: tuple[int, bytes] | None) -> bytes:
        if frame is None:
            raise unavailable(self.target, "the peer stream has ended")
        if frame[0] == FrameKind.ERROR:
            raise framing.decode_error(frame[1])
        return frame[1]

    def _on_reset(self, code: int) -> None:
        self._framed.fail(unavailable(self.target, "the connection was lost"))


class _NotifyingStream(FramedStream):
    """A FramedStream that calls `on_end` when the stream ends.

    The owner then notices the end even while it is not reading from the stream.
    """

    __slots__ = ("_on_end", "ended")

    def __init__(
        self, parser: FrameParser, on_reset: Callable[[int], object], on_end: Callable[[], None]
    ) -> None:
        super().__init__(parser, on_reset)
        self._on_end = on_end
        self.ended = False

    def on_data(self, data: bytes, end: bool) -> None:
        super().on_data(data, end)
        if end:
            self.ended = True
            self._on_end()

    def on_reset(self, code: int) -> None:
        super().on_reset(code)
        self._on_end()


class PeerStreamServer:
    """Serves the peer streams that nodes open.

    The QUIC listener must call `accept` for connections that use one of the protocols in `ALPNS`.
    """

    def __init__(self, authenticator: QuicAuthenticator, serve_stream: ServeStream) -> None:
        self._authenticator = authenticator
        self._serve_stream = serve_stream
        self._connections: WeakSet[Connection] = WeakSet()

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """Admit a node's connection and return the callback that serves each of its streams.

        A caller without a node certificate is refused even if it presents a token.
        """
        member = identity_of(connection.certificate).number
        identify = self._authenticator.admit(connection)
        self._connections.add(connection)

        def on_stream(stream: Stream) -> Reader:
            serving: asyncio.Task[None]
            framed = FramedStream(FrameParser(versioned=True), lambda _: serving.cancel())
            framed.stream = stream
            serving = spawn(
                self._serve(framed, member, identify), name="line", on_failure=_log_failure
            )
            return framed

        return on_stream

    def close(self) -> None:
        """Close all connections, because peer streams never end on their own.

        Called at shutdown. The peers then send Raft messages over gRPC until this node has stopped.
        """
        for connection in tuple(self._connections):
            connection.close(reason="the node is shutting down")

    async def _serve(
        self, framed: FramedStream, member: int, identify: Callable[[Head], object]
    ) -> None:
        try:
            first = await framed.read_frame()
            if first is None or first[0] != FrameKind.HEAD:
                raise invalid("frame", "expected a head frame")
            head = framing.decode_head(first[1])
            identify(replace(head, authorization=""))  # a token cannot replace a node's identity
            if head.method not in PURPOSES:
                raise BlixardError(Code.UNSUPPORTED, f"unknown peer stream purpose {head.method!r}")
            await framed.read_frame()  # the empty request

            async def write(item: bytes) -> None:
                await framed.send(framing.encode_message(item))

            await self._serve_stream(member, head.method, head.caller, _read_frames(framed), write)
            framed.end()
        except BlixardError as error:
            framed.end(framing.encode_error(error))
        except Exception:
            _log.exception("unexpected error while serving a peer stream")
            message = "the peer stream failed with an internal error: see the daemon's log"
            framed.end(framing.encode_error(BlixardError(Code.INTERNAL, message)))
        framed.discard_input()


async def _read_frames(framed: FramedStream) -> AsyncIterator[bytes]:
    while (frame := await framed.read_frame()) is not None:
        yield frame[1]


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while serving a peer stream", exc_info=error)
