"""Finds and aborts the TCP sockets of other processes, such as QEMU. Source: sock_diag(7).

The kernel answers at once, so these functions may be called on the event loop. They raise OSError.
"""

from __future__ import annotations

import errno
import ipaddress
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

_NETLINK_SOCK_DIAG = 4
_NLMSG_ERROR, _NLMSG_DONE, _SOCK_DIAG_BY_FAMILY, _SOCK_DESTROY = 2, 3, 20, 21
_NLM_F_REQUEST, _NLM_F_ACK, _NLM_F_DUMP = 0x1, 0x4, 0x300
_HEADER = struct.Struct("=IHHII")  # nlmsghdr
_REQUEST = struct.Struct("=BBxxI48s")  # inet_diag_req_v2
_SOCKET_ID = struct.Struct("!HH16s16s12x")  # inet_diag_sockid
_SOCKET_ID_OFFSET = 4  # in inet_diag_msg
_RECEIVE_BYTES = 1 << 16

_ESTABLISHED, _SYN_SENT, _CLOSE_WAIT, _LISTEN = 1, 2, 8, 10
_OPEN_STATES = 1 << _ESTABLISHED | 1 << _SYN_SENT | 1 << _CLOSE_WAIT
"""The states in which a process can be waiting for its peer."""


class TcpSocket(NamedTuple):
    """A socket of any process. `kernel_id` is the kernel's unique identifier for the socket."""

    family: int
    kernel_id: bytes


def is_listening(port: int) -> bool:
    """Return whether any process listens on the port."""
    return bool(_find(1 << _LISTEN, local_port=port))


def incoming(port: int) -> list[TcpSocket]:
    """Return the open connections whose local port is `port`."""
    return _find(_OPEN_STATES, local_port=port)


def outgoing(address: str, port: int) -> list[TcpSocket]:
    """Return the connections to an IP address and port, including those that are being opened."""
    packed = ipaddress.ip_address(address).packed
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return [
        found
        for found in _find(_OPEN_STATES, remote_port=port)
        if found.family == family and _SOCKET_ID.unpack(found.kernel_id)[3].startswith(packed)
    ]


def abort(connection: TcpSocket) -> None:
    """Reset a connection. The socket's process gets ECONNABORTED, even in a call that is blocked.

    This needs CAP_NET_ADMIN, and a kernel with CONFIG_INET_DIAG_DESTROY.
    """
    request = _REQUEST.pack(connection.family, socket.IPPROTO_TCP, 0, connection.kernel_id)
    with suppress(FileNotFoundError):  # the connection has just been closed
        list(_exchange(_SOCK_DESTROY, _NLM_F_ACK, request))


def check_can_abort() -> None:
    """Raise OSError unless this process can abort connections.

    The kernel checks the permission only for a socket that exists, so this function aborts a socket
    that is connected to itself.
    """
    with socket.socket() as own:
        own.bind(("127.0.0.1", 0))
        address, port = own.getsockname()
        own.connect((address, port))
        for connection in outgoing(address, port):
            abort(connection)
        if own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != errno.ECONNABORTED:
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


def _find(states: int, *, local_port: int = 0, remote_port: int = 0) -> list[TcpSocket]:
    """Return the sockets in the given states. The kernel filters by the ports that are not 0."""
    wanted = _SOCKET_ID.pack(local_port, remote_port, b"", b"")
    return [
        TcpSocket(family, reply[_SOCKET_ID_OFFSET : _SOCKET_ID_OFFSET + _SOCKET_ID.size])
        for family in (socket.AF_INET, socket.AF_INET6)
        for reply in _exchange(
            _SOCK_DIAG_BY_FAMILY,
            _NLM_F_DUMP,
            _REQUEST.pack(family, socket.IPPROTO_TCP, states, wanted),
        )
    ]


def _exchange(kind: int, flags: int, request: bytes) -> Iterator[bytes]:
    """Send a netlink request, and yield the payloads of the replies."""
    header = _HEADER.pack(_HEADER.size + len(request), kind, _NLM_F_REQUEST | flags, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        while True:
            data, offset = kernel.recv(_RECEIVE_BYTES), 0
            while offset < len(data):
                length, reply_kind, *_ = _HEADER.unpack_from(data, offset)
                payload = data[offset + _HEADER.size : offset + length]
                if reply_kind in {_NLMSG_ERROR, _NLMSG_DONE}:
                    if code := -struct.unpack_from("=i", payload)[0]:
                        raise OSError(code, os.strerror(code))
                    return
                yield payload
                offset += (length + 3) & ~3
