"""Keeps the table of connected peers, and forwards datagram frames between them."""

from __future__ import annotations

import asyncio

from blixard.transport.relay import frames
from blixard.transport.relay.frames import FrameType
from blixard.transport.relay.server.limits import RateLimit, RelayLimits
from blixard.transport.relay.server.metrics import RelayMetrics
from blixard.transport.relay.server.session import Session


class _Peer:
    """The connections of one peer ID, which share a rate limit.

    Datagrams for the peer go to the newest connection.
    """

    def __init__(self, rate: RateLimit) -> None:
        self.rate = rate
        self.sessions: list[Session] = []
        self.has_sent_to: set[str] = set()


class Router:
    """The authenticated sessions of a relay."""

    def __init__(self, limits: RelayLimits, metrics: RelayMetrics) -> None:
        self._limits = limits
        self._metrics = metrics
        self._peers: dict[str, _Peer] = {}
        self._undeliverable = metrics.dropped_frames.labels("unknown_peer")
        metrics.connections.set_function(lambda: len(self.sessions))
        metrics.queued_bytes.set_function(lambda: sum(s.outbox.size for s in self.sessions))

    @property
    def sessions(self) -> list[Session]:
        """All sessions."""
        return [session for peer in self._peers.values() for session in peer.sessions]

    def has_room_for(self, peer_id: str) -> bool:
        """Return whether the peer may connect. At the limit, only connected peers may reconnect."""
        return peer_id in self._peers or len(self.sessions) < self._limits.connections

    async def serve(self, session: Session) -> None:
        """Route the frames from and to a session until its connection ends."""
        peer = self._add(session)
        try:
            await session.run(peer.rate, self._forward)
        finally:
            self._remove(session, peer)

    def _add(self, session: Session) -> _Peer:
        peer = self._peers.get(session.peer_id)
        if peer is None:
            rate = RateLimit(self._limits.bytes_per_second, asyncio.get_running_loop().time())
            peer = self._peers[session.peer_id] = _Peer(rate)
        else:
            # Keep the older connection open. If it were closed, two hosts with the same key would
            # reconnect and displace each other forever.
            peer.sessions[-1].set_superseded(True)
        peer.sessions.append(session)
        if (
            len(peer.sessions) > self._limits.connections_per_peer
            or len(self.sessions) > self._limits.connections
        ):
            peer.sessions.pop(0).close("replaced")
        return peer

    def _remove(self, session: Session, peer: _Peer) -> None:
        if session not in peer.sessions:
            return
        was_newest = session is peer.sessions[-1]
        peer.sessions.remove(session)
        if peer.sessions:
            if was_newest:
                peer.sessions[-1].set_superseded(False)
            return
        del self._peers[session.peer_id]
        gone = frames.encode(FrameType.PEER_GONE, session.raw_id)
        for peer_id, other in self._peers.items():
            other.has_sent_to.discard(session.peer_id)
            if peer_id in peer.has_sent_to:
                other.sessions[-1].outbox.put_control(gone)

    def _forward(self, sender: Session, frame: bytes) -> None:
        destination = frames.peer_of(frame)
        receiver = self._peers.get(destination)
        if sender.close_reason:  # frames can still be buffered after the session was closed
            raise ConnectionAbortedError
        if receiver is None:
            self._undeliverable.inc()
            return
        self._peers[sender.peer_id].has_sent_to.add(destination)
        receiver.sessions[-1].outbox.put(sender.peer_id, frames.forwarded(frame, sender.raw_id))
        self._metrics.forwarded_frames.inc()
        self._metrics.forwarded_bytes.inc(len(frame))
