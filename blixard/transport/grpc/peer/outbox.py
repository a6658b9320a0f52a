"""Queues Raft messages for one node in order, except that heartbeats go first. Does no I/O."""

from __future__ import annotations

from collections import deque

from blixard.transport.grpc.peer import frames

BYTES_MAX = 64 * 1024 * 1024
"""The size limit of the queue.

This limit must be higher than the Raft leader's limit for entries in flight. A smaller queue would
overflow and drop messages repeatedly.
"""


class Outbox:
    """Encoded messages for one node."""

    def __init__(self) -> None:
        self._heartbeat = b""
        self._messages: deque[bytes] = deque()
        self._frames: deque[bytes] = deque()
        self._bytes = 0

    def __bool__(self) -> bool:
        return bool(self._heartbeat or self._frames or self._messages)

    @property
    def is_mid_batch(self) -> bool:
        """Whether only some frames of a batch have been taken."""
        return bool(self._frames)

    def put(self, message: bytes) -> bool:
        """Queue a message. Return False if the message is dropped because the queue is full."""
        if self._bytes and self._bytes + len(message) > BYTES_MAX:
            return False
        self._messages.append(message)
        self._bytes += len(message)
        return True

    def put_heartbeat(self, message: bytes) -> None:
        """Queue a heartbeat, which supersedes any heartbeat that is still queued."""
        self._heartbeat = message

    def next_frame(self) -> bytes:
        """Return the next frame. The outbox must not be empty."""
        if self._heartbeat:
            (frame,) = frames.split_into_frames(frames.encode_batch([self._heartbeat]))
            self._heartbeat = b""
            return frame
        if not self._frames:
            self._frames.extend(frames.split_into_frames(frames.encode_batch(self._next_batch())))
        return self._frames.popleft()

    def clear(self) -> bool:
        """Discard everything. Return True if anything but a heartbeat was discarded."""
        lost = bool(self._messages or self._frames)
        self._heartbeat = b""
        self._messages.clear()
        self._frames.clear()
        self._bytes = 0
        return lost

    def _next_batch(self) -> list[bytes]:
        """Return the messages that fit into one frame, or a single longer message."""
        batch: list[bytes] = []
        size = 0
        while self._messages and (not batch or size + len(self._messages[0]) < frames.FRAME_BYTES):
            batch.append(self._messages.popleft())
            size += len(batch[-1])
        self._bytes -= size
        return batch
