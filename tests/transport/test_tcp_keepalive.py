"""Connections to hosts that may vanish: the kernel is told to watch them."""

from __future__ import annotations

import socket

from blixard.transport.tcp_keepalive import TIMEOUT_SECONDS, keepalive_socket


def test_a_vanished_host_ends_its_connections() -> None:
    (info, *_) = socket.getaddrinfo("127.0.0.1", 0, type=socket.SOCK_STREAM)
    with keepalive_socket(info) as sock:
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
        unanswered = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
        idle = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
        probes = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT)
        between = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
    assert unanswered == TIMEOUT_SECONDS * 1000
    assert idle + probes * between == TIMEOUT_SECONDS
