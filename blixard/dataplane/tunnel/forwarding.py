"""Forwards one local connection over a data channel, in both directions.

A data channel is a direct TLS connection between two nodes for bulk data.
"""

from __future__ import annotations

import socket
import threading
from contextlib import suppress

from blixard.dataplane.channel.ports import Link, LinkBrokenError

BUFFER_BYTES = 256 * 1024
"""Larger than the default buffer of a Unix socket, so that one read can empty that buffer."""


class ByteCounter:
    """Thread-safe counters of the bytes sent and received."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sent = self._received = 0

    def add(self, *, sent: int = 0, received: int = 0) -> None:
        """Add to the counters."""
        with self._lock:
            self._sent += sent
            self._received += received

    def take(self) -> tuple[int, int]:
        """Return the bytes sent and received since the last call, and reset the counters."""
        with self._lock:
            counts = self._sent, self._received
            self._sent = self._received = 0
            return counts


def forward(local: socket.socket, link: Link, counter: ByteCounter) -> None:
    """Copy data both ways. Blocks until both directions are finished or one side disconnects.

    An empty frame signals a half-close, like `shutdown` on a socket. The caller closes both the
    socket and the link.
    """
    local.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * BUFFER_BYTES)
    sender = threading.Thread(
        target=_send, args=(local, link, counter), name="outward", daemon=True
    )
    sender.start()
    if not _receive(local, link, counter):
        shut_down(local)
    sender.join()


def shut_down(local: socket.socket) -> None:
    """Shut down a connected or listening socket, which wakes the threads that are blocked on it."""
    with suppress(OSError):  # already closed
        local.shutdown(socket.SHUT_RDWR)


def _send(local: socket.socket, link: Link, counter: ByteCounter) -> None:
    buffer = memoryview(bytearray(BUFFER_BYTES))
    try:
        while size := _read(local, buffer):
            link.send(b"", buffer[:size])
            counter.add(sent=size)
        link.send(b"")
    except LinkBrokenError:
        shut_down(local)


def _read(local: socket.socket, buffer: memoryview) -> int:
    try:
        return local.recv_into(buffer)
    except ConnectionError:  # the local program disconnected with unread data
        return 0


def _receive(local: socket.socket, link: Link, counter: ByteCounter) -> bool:
    """Copy from the link to the local socket; return False if the link ends before a half-close."""
    try:
        while (frame := link.receive()) is not None:
            if not frame[1]:
                with suppress(OSError):  # already closed
                    local.shutdown(socket.SHUT_WR)
                return True
            counter.add(received=len(frame[1]))
            try:
                local.sendall(frame[1])
            except OSError:
                return True  # the local program stopped reading, but `_send` must continue
    except LinkBrokenError:
        pass
    return False
