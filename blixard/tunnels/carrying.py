"""Carries one connection of a local program over a lane, both ways and to the end."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress

from blixard.lanes.ports import Link, LinkBroken

PIECE_BYTES = 256 * 1024
"""As much as a Unix socket holds for its reader by default, and more."""


class Count:
    """Bytes that were sent and received, added up by any number of threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sent = self._received = 0

    def add(self, *, sent: int = 0, received: int = 0) -> None:
        """So many more."""
        with self._lock:
            self._sent += sent
            self._received += received

    def take(self) -> tuple[int, int]:
        """What was sent and received since this was asked last."""
        with self._lock:
            taken = self._sent, self._received
            self._sent = self._received = 0
            return taken


def carry(local: socket.socket, link: Link, count: Count) -> None:
    """Carry what either says to the other one; blocks until both have said all, or one is gone.

    An empty frame says that this side writes no more, as `shutdown` does on a socket. Who calls
    closes both.
    """
    local.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * PIECE_BYTES)
    outward = threading.Thread(target=_send, args=(local, link, count), name="outward", daemon=True)
    outward.start()
    if not _receive(local, link, count):
        cut(local)
    outward.join()


def cut(local: socket.socket) -> None:
    """End a connection for whoever reads or writes at either end of it, and a listener too."""
    with suppress(OSError):  # it has ended
        local.shutdown(socket.SHUT_RDWR)


def _send(local: socket.socket, link: Link, count: Count) -> None:
    buffer = memoryview(bytearray(PIECE_BYTES))
    try:
        while size := _read(local, buffer):
            link.send(b"", buffer[:size])
            count.add(sent=size)
        link.send(b"")
    except LinkBroken:
        cut(local)


def _read(local: socket.socket, buffer: memoryview) -> int:
    try:
        return local.recv_into(buffer)
    except ConnectionError:  # it went away without reading everything
        return 0


def _receive(local: socket.socket, link: Link, count: Count) -> bool:
    """Whether the other side has said all in order, or nobody here listens to it any more."""
    try:
        while (frame := link.receive()) is not None:
            if not frame[1]:
                with suppress(OSError):  # it has ended
                    local.shutdown(socket.SHUT_WR)
                return True
            count.add(received=len(frame[1]))
            try:
                local.sendall(frame[1])
            except OSError:
                return True  # what it said itself is still sent
    except LinkBroken:
        pass
    return False
