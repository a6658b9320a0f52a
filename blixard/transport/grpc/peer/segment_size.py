"""Limits the size of the TCP segments between nodes, so that they pass any working path.

A switch that stops passing jumbo frames sends no ICMP error. TCP would repeat the first large
segment forever, and the Raft messages and lease renewals behind that segment would never arrive.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

SEGMENT_BYTES = 1220
"""The smallest MTU that IPv6 allows (1280), less the IPv6 and TCP headers."""


def limit_segment_size(port: int) -> int:
    """Limit this process's TCP listeners on `port`, and return their number. Blocking.

    The limit applies to both directions of each accepted connection, because the listener
    announces it in the handshake. grpc has no option for the limit and does not expose its
    sockets, so this function finds them among the process's file descriptors.
    """
    limited = 0
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # the descriptor was closed meanwhile
            # Closing a duplicate of a regular file would release the process's locks on the file.
            if str(entry.readlink()).startswith("socket:"):
                limited += _limit_if_listening(int(entry.name), port)
    return limited


def _limit_if_listening(descriptor: int, port: int) -> bool:
    # The object only borrows the descriptor, and SOCK_NONBLOCK stops Python from changing its mode.
    borrowed = socket.socket(
        socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, fileno=descriptor
    )
    try:
        is_listener = (
            borrowed.getsockopt(socket.SOL_SOCKET, socket.SO_PROTOCOL) == socket.IPPROTO_TCP
            and borrowed.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN) == 1
            and borrowed.getsockname()[1] == port
        )
        if is_listener:
            borrowed.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        return is_listener
    finally:
        borrowed.detach()
