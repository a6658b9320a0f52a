"""Both ends of peer streams over QUIC. Each uses one QUIC stream and the framing of calls."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from weakref import WeakSet

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code, invalid
from blixard.security.node_identity import identity_of
from blixard.transport.lines import IMAGE, PURPOSES, SNAPSHOT, Answer
from blixard.transport.quic import framing
from blixard.transport.quic.connections import Connections
from blixard.transport.quic.flow import Flow
from blixard.transport.quic.framing import VERSION, Frame, Frames, Head
from blixard.transport.quic.ports import Connection, Reader, Stream
from blixard.transport.quic.visitors import Visitors
from blixard.transport.unreachable import unavailable

ALPN = f"blixard/raft/{VERSION}"
# Snapshots and images use separate connections, so as not to share Raft's congestion window.
SNAPSHOT_ALPN = f"blixard/raft-snapshot/{VERSION}"
IMAGE_ALPN = f"blixard/image-line/{VERSION}"
ALPNS = (ALPN, SNAPSHOT_ALPN, IMAGE_ALPN)
_OWN = {SNAPSHOT: SNAPSHOT_ALPN, IMAGE: IMAGE_ALPN}

_log = structlog.get_logger(__name__)


class QuicLine:
    """Implements `blixard.transport.lines.Line`.

    :param current: returns whether `connections` are still the current connections to the node.
    """

    def __init__(
        self,
        connections: Connections,
        head: Head,
        *,
        current: Callable[[], bool],
        on_end: Callable[[], None],
    ) -> None:
        self._connections = connections
        self._head = head
        self._current = current
        self._flow = _Flow(Frames(), self._lost, on_end)
        self._begun = False

    @property
    def target(self) -> str:
        """As Line.target."""
        return f"{self._connections.target} (QUIC)"

    @property
    def old(self) -> bool:
        """As Line.old."""
        return not self._current()

    async def accepted(self) -> None:
        """As Line.accepted."""
        alpn = _OWN.get(self._head.method, ALPN)
        if not self._connections.open_now(alpn, self._flow):
            await self._connections.open(alpn, self._flow)
        self._begun = True
        await self._flow.send(framing.opening(self._head, b""))
        await self.read()

    async def read(self) -> bytes:
        """As Line.read."""
        return self._content(await self._flow.next())

    async def write(self, frame: bytes) -> None:
        """As Line.write."""
        self.check()
        await self._flow.send(framing.message(frame))

    def check(self) -> None:
        """As Line.check."""
        if self._flow.why is not None:
            raise self._flow.why
        if self._flow.ended:
            self._content(self._flow.take())
            raise unavailable(self.target, "the peer stream has ended")

    async def finish(self) -> None:
        """As Line.finish."""
        self._flow.end()
        while (frame := await self._flow.next()) is not None:
            self._content(frame)

    def close(self) -> None:
        """As Line.close."""
        if self._begun:
            self._flow.leave()

    def _content(self, frame: tuple[int, bytes] | None) -> bytes:
        if frame is None:
            raise unavailable(self.target, "the peer stream has ended")
        if frame[0] == Frame.ERROR:
            raise framing.error_of(frame[1])
        return frame[1]

    def _lost(self, code: int) -> None:
        self._flow.fail(unavailable(self.target, "the connection was lost"))


class _Flow(Flow):
    """A Flow that reports its end through a callback, for an owner that is not reading."""

    __slots__ = ("_on_end", "ended")

    def __init__(
        self, frames: Frames, on_broken: Callable[[int], object], on_end: Callable[[], None]
    ) -> None:
        super().__init__(frames, on_broken)
        self._on_end = on_end
        self.ended = False

    def received(self, data: bytes, end: bool) -> None:
        super().received(data, end)
        if end:
            self.ended = True
            self._on_end()

    def broken(self, code: int) -> None:
        super().broken(code)
        self._on_end()


class LineServer:
    """Serves the peer streams that nodes open. Pass `accept` to an engine's `listen` for ALPNS."""

    def __init__(self, visitors: Visitors, answer: Answer) -> None:
        self._visitors = visitors
        self._answer = answer
        self._connections: WeakSet[Connection] = WeakSet()

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        """As ports.Accept. Admits only nodes, regardless of any token."""
        member = identity_of(connection.certificate).number
        identify = self._visitors.admit(connection)
        self._connections.add(connection)

        def opened(stream: Stream) -> Reader:
            serving: asyncio.Task[None]
            flow = Flow(Frames(versioned=True), lambda _: serving.cancel())
            flow.stream = stream
            serving = spawn(self._serve(flow, member, identify), name="line", on_failure=_failed)
            return flow

        return opened

    def close(self) -> None:
        """End all peer streams, which never end on their own. Raft falls back to gRPC."""
        for connection in tuple(self._connections):
            connection.close(reason="the node is shutting down")

    async def _serve(self, flow: Flow, member: int, identify: Callable[[Head], object]) -> None:
        try:
            first = await flow.next()
            if first is None or first[0] != Frame.HEAD:
                raise invalid("frame", "expected a head frame")
            head = framing.head_of(first[1])
            identify(replace(head, authorization=""))  # a token cannot replace a node's identity
            if head.method not in PURPOSES:
                raise BlixardError(Code.UNSUPPORTED, f"unknown peer stream purpose {head.method!r}")
            await flow.next()  # the empty request

            async def write(item: bytes) -> None:
                await flow.send(framing.message(item))

            await self._answer(member, head.method, head.caller, _frames(flow), write)
            flow.end()
        except BlixardError as error:
            flow.end(framing.failure(error))
        except Exception:
            _log.exception("unexpected error while serving a peer stream")
            message = "the peer stream failed with an internal error: see the daemon's log"
            flow.end(framing.failure(BlixardError(Code.INTERNAL, message)))
        flow.ignore()


async def _frames(flow: Flow) -> AsyncIterator[bytes]:
    while (frame := await flow.next()) is not None:
        yield frame[1]


def _failed(error: BaseException) -> None:
    _log.error("unexpected error while serving a peer stream", exc_info=error)
