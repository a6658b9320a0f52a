"""Connects to a cluster whose CA is known only by a prefix of its hash (certificate pinning).

A node's TLS listener sends the CA certificate as part of its certificate chain. The client first
opens a connection only to read the CA certificate and compare its hash. No request is sent on that
connection. A second connection carries the requests and trusts only that CA. A man in the middle
can present the correct CA certificate, but has no server certificate signed by that CA.
"""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Callable

from blixard.model.errors import BlixardError, Code
from blixard.transport.endpoint import Endpoint
from blixard.transport.peer_certificates import fetch_certificates


async def open_pinned(host: str, port: int, *, pins: Callable[[str], bool], token: str) -> Endpoint:
    """Return a gRPC or HTTPS client for a listener that presents the pinned CA.

    :param pins: returns whether the SHA-256 (hex) of a CA certificate matches the pin.
    :raises BlixardError: UNAUTHENTICATED if the listener presents no such CA, UNAVAILABLE if it is
        unreachable.
    """
    chain, protocol = await fetch_certificates(host, port)
    pinned = [der for der in chain if pins(hashlib.sha256(der).hexdigest())]
    if not pinned:
        raise BlixardError(
            Code.UNAUTHENTICATED,
            f"{host}:{port} does not belong to the token's cluster, or the connection is being "
            "intercepted: the token was not sent",
        )
    ca = ssl.DER_cert_to_PEM_cert(pinned[0])
    if protocol == "h2":
        from blixard.transport.grpc.client import GrpcClient  # noqa: PLC0415 - slow to import

        return GrpcClient.tls(host, port, token=token, ca=ca.encode())
    from blixard.transport.http.client import HttpClient  # noqa: PLC0415

    context = ssl.create_default_context(cadata=ca)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return HttpClient.tls(host, port, token=token, ca=context)
