"""Selects the transport of peer streams to a node that gRPC may be unable to reach.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from blixard.model.transport import TransportKind
from blixard.transport.peer_streams import PeerStream, PeerStreams
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import TransportOrder
from blixard.transport.unreachable import unavailable

VERIFY_SECONDS = 1.0
"""How long a new stream waits for the node to answer a probe on any transport.

A later answer is still recorded, and helps to select the next stream's transport.
"""


def first_verified(links: NodeLinks, preferred: TransportOrder) -> TransportKind | None:
    """Return the first transport on which the node has replied and no call has failed since."""
    return next((kind for kind in preferred if links[kind].connected), None)


class VerifiedStream:
    """A peer stream that opens only on a transport on which the node is known to reply.

    The node may be behind a NAT, which drops incoming TCP connections silently. Trying gRPC first
    would then delay Raft by many seconds. Call `wait_accepted` before any other method except
    `close`.
    """

    def __init__(
        self,
        links: NodeLinks,
        preferred: TransportOrder,
        open_on: Callable[[TransportKind], PeerStream],
    ) -> None:
        self._links = links
        self._preferred = preferred
        self._open_on = open_on
        self._opened: PeerStream | None = None

    @property
    def target(self) -> str:
        """The remote end, for logs and error messages."""
        return self._links.node if self._opened is None else self._opened.target

    @property
    def is_superseded(self) -> bool:
        """Whether a better connection now exists."""
        return self._stream.is_superseded

    async def wait_accepted(self) -> None:
        """Select the transport, and wait until the peer admits this node."""
        kind = first_verified(self._links, self._preferred) or await self._probe()
        self._opened = self._open_on(kind)
        await self._opened.wait_accepted()

    async def read(self) -> bytes:
        """Return the next frame."""
        return await self._stream.read()

    async def write(self, frame: bytes) -> None:
        """Send a frame and wait for buffer space."""
        await self._stream.write(frame)

    def check(self) -> None:
        """Raise the error that ended the stream, if the stream has ended."""
        self._stream.check()

    async def finish(self) -> None:
        """Stop sending, and wait until the peer has read everything."""
        await self._stream.finish()

    def close(self) -> None:
        """Close the stream."""
        if self._opened is not None:
            self._opened.close()

    @property
    def _stream(self) -> PeerStream:
        assert self._opened is not None, "wait_accepted() must be called first"
        return self._opened

    async def _probe(self) -> TransportKind:
        """Probe all transports at once, and return the first on which the node replies."""
        kinds = (TransportKind.IROH,) if self._links.tcp_unreachable else self._preferred
        links = [self._links[kind] for kind in kinds]
        async with asyncio.TaskGroup() as tasks:
            probes = [tasks.create_task(link.probe()) for link in links]
            with suppress(TimeoutError):
                async with asyncio.timeout(VERIFY_SECONDS):
                    pending = set(probes)
                    while pending and not first_verified(self._links, self._preferred):
                        _, pending = await asyncio.wait(pending, return_when="FIRST_COMPLETED")
            for probe in probes:
                probe.cancel()
        if (kind := first_verified(self._links, self._preferred)) is None:
            errors = "; ".join(f"{link.kind}: {link.error or 'no answer'}" for link in links)
            raise unavailable(self.target, errors)
        return kind


class StreamsByMember:
    """Opens each peer stream with one of two transports, depending on the remote node."""

    def __init__(
        self, condition: Callable[[int], bool], if_true: PeerStreams, if_false: PeerStreams
    ) -> None:
        self._select: Callable[[int], PeerStreams] = lambda member: (
            if_true if condition(member) else if_false
        )

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> PeerStream:
        """Open a peer stream to a node. `on_end` is called when either side ends it."""
        return self._select(member).open(member, purpose, on_end=on_end)

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Reset the backoff of a failed connection, so that the next use reconnects."""
        self._select(member).reset_backoff(member, purpose)
