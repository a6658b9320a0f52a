"""TCP keepalive detects hosts that disappear without closing their connections."""

from __future__ import annotations

import socket

from blixard.transport.tcp_keepalive import TIMEOUT_SECONDS, keepalive_socket


def test_keepalive_options_add_up_to_the_timeout() -> None:
    (info, *_) = socket.getaddrinfo("127.0.0.1", 0, type=socket.SOCK_STREAM)
    with keepalive_socket(info) as sock:
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
        unanswered = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
        idle = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
        probes = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT)
        interval = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
    assert unanswered == TIMEOUT_SECONDS * 1000
    assert idle + probes * interval == TIMEOUT_SECONDS
