"""Binds listening sockets, with errors that name the address."""

from __future__ import annotations

import socket
from typing import Any

from blixard.model.errors import BlixardError, Code


def tcp_listener(host: str, port: int) -> socket.socket:
    """Return a bound TCP socket. `host` is a name or an IPv4 or IPv6 address.

    :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
    """
    label = f"{host}:{port}"
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
    except OSError as error:
        raise _listen_error(label, error) from error
    listener = socket.socket(family, kind, protocol)
    try:
        # Let a restarted daemon bind while its old connections are still in TIME_WAIT. bind still
        # fails if another socket is listening on the address.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bind(listener, address, label)
    except BaseException:
        listener.close()
        raise
    return listener


def bind(listener: socket.socket, address: Any, label: object) -> None:
    """Bind a socket. Errors name the address as `label`. Raises as `tcp_listener` does."""
    try:
        listener.bind(address)
    except OSError as error:
        raise _listen_error(label, error) from error


def _listen_error(label: object, error: OSError) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"cannot listen on {label}: {error}")
