"""Finding and aborting TCP sockets through the kernel."""

from __future__ import annotations

import socket

import pytest

from blixard.hypervisor.host import tcp_sockets
from tests.support.migration.native_tls import needs_abort


def test_listening_port_is_detected() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert tcp_sockets.is_listening(port)
        assert tcp_sockets.incoming(port) == []
    assert not tcp_sockets.is_listening(port)


@needs_abort
def test_abort_resets_only_the_connections_to_one_address() -> None:
    with socket.create_server(("127.0.0.1", 0)) as first:
        port = first.getsockname()[1]
        with (
            socket.create_server(("127.0.0.2", port)) as second,
            socket.create_connection(("127.0.0.1", port)) as aborted,
            socket.create_connection(("127.0.0.2", port)) as spared,
        ):
            (found,) = tcp_sockets.outgoing("127.0.0.1", port)
            tcp_sockets.abort(found)
            tcp_sockets.abort(found)  # a connection that is gone is no error
            with pytest.raises(ConnectionAbortedError):
                aborted.recv(1)
            with second.accept()[0] as accepted:
                accepted.sendall(b"x")
                assert spared.recv(1) == b"x"
