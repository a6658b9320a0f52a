"""A proxy on loopback that records requests, and can delay them, fail them or cut the link."""

from __future__ import annotations

import re
import select
import socket
import socketserver
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto

_REQUEST = re.compile(rb"(GET|PUT|POST|HEAD|DELETE|CONNECT) \S+ HTTP/1\.[01]")
_PACK_DOWNLOAD = re.compile(r"GET [^?]*/packs/(?!.*retention)")
_UNAVAILABLE = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class Fault(Enum):
    HANG = auto()
    UNAVAILABLE = auto()


class FaultyProxy(socketserver.ThreadingTCPServer):
    """`choose_fault` gets the first line of each request, and returns its fault or None.

    `requests` has these lines, and `pack_bytes` is the size of the responses with a backup store's
    packs. While `is_cut` returns True, every connection that carries data is closed. The proxy also
    accepts the requests for a forward proxy, but connects only to its own server.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, server_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.upstream = ("127.0.0.1", server_port)
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        self.choose_fault: Callable[[str], Fault | None] = lambda request: None
        self.is_cut: Callable[[], bool] = lambda: False
        self.delay_seconds = 0.0
        self.requests: list[str] = []
        self.faults = self.pack_bytes = 0


class _Connection(socketserver.BaseRequestHandler):
    server: FaultyProxy

    def handle(self) -> None:
        client, line = self.request, ""
        with suppress(OSError), socket.create_connection(self.server.upstream) as upstream:
            for end in (client, upstream):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                source = select.select([client, upstream], [], [])[0][0]
                if not (data := source.recv(1 << 20)) or self.server.is_cut():
                    return
                if source is client and (request := _REQUEST.match(data)):
                    if self._inject_fault(line := request[0].decode()):
                        return
                    if line.startswith("CONNECT"):
                        client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                        continue
                elif source is upstream and _PACK_DOWNLOAD.match(line):
                    length = len(data)  # not in the next line, where a call could switch threads
                    self.server.pack_bytes += length
                (upstream if source is client else client).sendall(data)

    def _inject_fault(self, line: str) -> bool:
        self.server.requests.append(line)
        time.sleep(self.server.delay_seconds)
        fault = self.server.choose_fault(line)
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
