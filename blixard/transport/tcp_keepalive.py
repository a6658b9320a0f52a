"""Configures TCP keepalive to detect a peer that is disconnected or powered off."""

from __future__ import annotations

import socket
from typing import Any

TIMEOUT_SECONDS = 30
"""How long the peer may leave a packet unacknowledged.

A slow handler does not trigger this timeout, because the peer's kernel sends the acknowledgements.
"""
_PROBES = 3
_SOCKET_OPTIONS = {
    "TCP_KEEPIDLE": TIMEOUT_SECONDS // 2,
    "TCP_KEEPINTVL": TIMEOUT_SECONDS // 2 // _PROBES,
    "TCP_KEEPCNT": _PROBES,
    "TCP_USER_TIMEOUT": TIMEOUT_SECONDS * 1000,
}


def enable_keepalive(sock: socket.socket) -> None:
    """Make the kernel close the connection if the peer vanishes."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _SOCKET_OPTIONS.items():
        if hasattr(socket, name):  # Linux has all options; other client platforms only some
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def keepalive_socket(info: tuple[Any, ...]) -> socket.socket:
    """Return a socket with keepalive enabled for an entry from getaddrinfo."""
    family, kind, protocol, *_ = info
    sock = socket.socket(family, kind, protocol)
    enable_keepalive(sock)
    return sock
