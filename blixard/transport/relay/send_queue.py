"""A bounded queue of outgoing frames that is fair between peers. No I/O."""

from __future__ import annotations

from collections import OrderedDict, deque

_CONTROL_FRAMES_MAX = 1024
_FRAME_OVERHEAD_BYTES = 128
"""The memory that a queued frame takes in addition to its content."""


class SendQueue:
    """Holds the frames for one WebSocket.

    Control frames are sent first. Datagram frames are sent round-robin by peer, and a full queue
    drops the oldest frames of the peer with the most queued bytes. A bulk transfer with one peer
    therefore neither delays nor displaces the heartbeats of another peer.
    """

    def __init__(self, capacity_bytes: int) -> None:
        self._capacity = capacity_bytes
        self._control: deque[bytes] = deque(maxlen=_CONTROL_FRAMES_MAX)
        self._frames: OrderedDict[str, deque[bytes]] = OrderedDict()
        self._sizes: dict[str, int] = {}
        self.size = 0

    def put_control(self, frame: bytes) -> None:
        """Add a frame that carries no datagram."""
        self._control.append(frame)

    def put(self, peer_id: str, frame: bytes) -> int:
        """Add a datagram frame, and return how many frames were dropped to make room."""
        size = len(frame) + _FRAME_OVERHEAD_BYTES
        if peer_id not in self._frames:
            self._frames[peer_id], self._sizes[peer_id] = deque(), 0
        self._frames[peer_id].append(frame)
        self._sizes[peer_id] += size
        self.size += size
        dropped = 0
        while self.size > self._capacity:
            self._take(max(self._sizes, key=self._sizes.__getitem__))
            dropped += 1
        return dropped

    def pop(self) -> bytes | None:
        """Remove and return the next frame to send, or return None if the queue is empty."""
        if self._control:
            return self._control.popleft()
        if not self._frames:
            return None
        peer_id = next(iter(self._frames))
        self._frames.move_to_end(peer_id)
        return self._take(peer_id)

    def clear(self) -> int:
        """Drop all frames, and return how many of them were datagram frames."""
        dropped = sum(map(len, self._frames.values()))
        self._control.clear()
        self._frames.clear()
        self._sizes.clear()
        self.size = 0
        return dropped

    def _take(self, peer_id: str) -> bytes:
        frames = self._frames[peer_id]
        frame = frames.popleft()
        size = len(frame) + _FRAME_OVERHEAD_BYTES
        self.size -= size
        self._sizes[peer_id] -= size
        if not frames:
            del self._frames[peer_id], self._sizes[peer_id]
        return frame
