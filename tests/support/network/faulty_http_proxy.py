"""A proxy on loopback that can make the HTTP server behind it hang or answer with an error."""

from __future__ import annotations

import select
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto

_METHODS = (b"GET /", b"PUT /", b"HEAD /", b"DELETE /")
_UNAVAILABLE = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class Fault(Enum):
    HANG = auto()
    UNAVAILABLE = auto()


class FaultyProxy(socketserver.ThreadingTCPServer):
    """`choose_fault` gets the first line of each request, and returns its fault or None."""

    daemon_threads = True

    def __init__(self, server_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.upstream = ("127.0.0.1", server_port)
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        self.choose_fault: Callable[[str], Fault | None] = lambda request: None
        self.faults = 0


class _Connection(socketserver.BaseRequestHandler):
    server: FaultyProxy

    def handle(self) -> None:
        client = self.request
        with suppress(OSError), socket.create_connection(self.server.upstream) as upstream:
            while True:
                source = select.select([client, upstream], [], [])[0][0]
                if not (data := source.recv(1 << 20)):
                    return
                if source is client and data.startswith(_METHODS) and self._inject_fault(data):
                    return
                (upstream if source is client else client).sendall(data)

    def _inject_fault(self, data: bytes) -> bool:
        fault = self.server.choose_fault(data.partition(b"\r\n")[0].decode())
        if fault is None:
            return False
        self.server.faults += 1
        if fault is Fault.UNAVAILABLE:
            self.request.sendall(_UNAVAILABLE)
        while self.request.recv(1 << 20):
            pass
        return True


@contextmanager
def faulty_proxy(server_port: int, tls: ssl.SSLContext | None = None) -> Iterator[FaultyProxy]:
    """Run a proxy for a server on 127.0.0.1. With `tls`, clients connect with HTTPS."""
    with FaultyProxy(server_port) as proxy:
        if tls is not None:
            proxy.socket = tls.wrap_socket(proxy.socket, server_side=True)
            proxy.endpoint = f"https://localhost:{proxy.server_address[1]}"
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
