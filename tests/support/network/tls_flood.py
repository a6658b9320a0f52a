"""Opens many TLS connections to a test server. Half of them stall after the ClientHello.

    python -m tests.support.network.tls_flood COUNT HOST:PORT...

The stalled connections stay open until the process exits. Prints the number of completed handshakes
and the number left half-open.
"""

from __future__ import annotations

import socket
import ssl
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle, islice

THREADS = 32
CALL_SECONDS = 120.0


def context() -> ssl.SSLContext:
    """Return a client context that does not verify certificates."""
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.check_hostname, made.verify_mode = False, ssl.CERT_NONE
    made.set_alpn_protocols(["h2", "http/1.1"])
    return made


def connect(address: str) -> socket.socket:
    """Open a TCP connection."""
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=CALL_SECONDS)


def complete_handshake(address: str) -> None:
    """Complete one handshake and close the connection."""
    with connect(address) as plain, context().wrap_socket(plain):
        pass


def stall_handshake(address: str) -> socket.socket:
    """Send a ClientHello, wait for the server's first byte, and return the stalled socket."""
    outgoing = ssl.MemoryBIO()
    client = context().wrap_bio(ssl.MemoryBIO(), outgoing)
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    plain = connect(address)
    plain.sendall(outgoing.read())
    assert plain.recv(1), "the server hung up"
    return plain


def main(count: int, addresses: Sequence[str]) -> None:
    """Open `count` connections, spread over `addresses`."""
    targets = list(islice(cycle(addresses), count // 2))
    with ThreadPoolExecutor(THREADS) as threads:
        silent = threads.map(stall_handshake, targets)
        made = threads.map(complete_handshake, targets)
        held = list(silent)
        print(len(list(made)), len(held))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
