"""Connects to a listener from many threads at once, in a separate process in case grpc crashes.

    python -m tests.transport.grpc.many_handshakes

Prints the node name in the listener's certificate, before and after the certificate is replaced.
"""

from __future__ import annotations

import asyncio
import socket
import ssl

import grpc
from cryptography import x509

from blixard.security.node_identity import identity_of
from blixard.transport.grpc.certificate import ServerCertificate
from tests.support.security.member_certificates import authority, member

THREADS = 16
TIMES = 60


def connect(port: int, times: int) -> str:
    """Connect `times` times, and return the node name in the last server certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    presented = b""
    for _ in range(times):
        with (
            socket.create_connection(("127.0.0.1", port)) as plain,
            context.wrap_socket(plain) as secure,
        ):
            presented = secure.getpeercert(binary_form=True) or b""
    return identity_of(x509.load_der_x509_certificate(presented)).name


async def main() -> None:
    certificate = ServerCertificate()
    server = grpc.aio.server()
    for number in (1, 2):
        issued = authority().issue(member(number))
        certificate.replace(issued.key_pem, issued.cert_pem)
        if number == 1:
            port = server.add_secure_port("127.0.0.1:0", certificate.credentials())
            await server.start()
            calls = (asyncio.to_thread(connect, port, TIMES) for _ in range(THREADS))
            print(*set(await asyncio.gather(*calls)))
        else:
            print(await asyncio.to_thread(connect, port, 1))
    await server.stop(0)


if __name__ == "__main__":
    asyncio.run(main())
