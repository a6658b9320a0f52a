"""Checks connectivity in both directions between a joining host and the members.

A node that is admitted but unreachable never receives the Raft log. This happens, for example, if
the node advertises an address that other hosts cannot connect to. The members therefore check
before the admission that this host responds at its advertised address. This host in turn checks
that at least one member responds.
"""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from datetime import UTC, datetime

from cryptography import x509

from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.model.errors import BlixardError
from blixard.model.requests import MemberAddress
from blixard.security.certificates import certificate_pem, is_signed_by, key_pem, new_ca, new_key
from blixard.security.tls import load_pems
from blixard.transport.listening import tcp_listener
from blixard.transport.peer_certificates import fetch_certificates

PROBE_TIMEOUT_SECONDS = 5.0
"""Timeout for one address; shorter than the timeout of the join call."""


@asynccontextmanager
async def ensure_peer_listener(bind_address: str) -> AsyncIterator[str]:
    """Make sure that a TLS listener responds on this host's port for node-to-node traffic.

    Yields the SHA-256 (hex) of the listener's certificate, or '' if the configured port is 0. If a
    running blixardd already listens on the port, that listener is used. Otherwise a temporary
    listener with a self-signed certificate is started.
    """
    host, port = parse_bind_address(bind_address)
    if not port:
        yield ""
        return
    try:
        listener = await asyncio.to_thread(tcp_listener, host, port)
    except BlixardError:
        yield await _local_certificate_sha256(host, port)
        return
    key = new_key()
    certificate = certificate_pem(new_ca(key, cluster_id="joining", now=datetime.now(UTC)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_pems(context, certificate, key_pem(key))
    server = await asyncio.start_server(
        lambda _, writer: writer.close(), sock=listener, ssl=context
    )
    try:
        yield _sha256(ssl.PEM_cert_to_DER_cert(certificate.decode()))
    finally:
        server.close()
        await server.wait_closed()


async def _local_certificate_sha256(host: str, port: int) -> str:
    if is_unspecified(host):
        host = "::1" if ":" in host else "127.0.0.1"
    try:
        chain, _ = await fetch_certificates(host, port, PROBE_TIMEOUT_SECONDS)
    except BlixardError:
        return ""  # another program has the port; the daemon reports that when it tries to bind
    return _sha256(chain[0])


async def host_reachability_error(address: str, sha256: str) -> str:
    """Check that a joining host responds at `address`. Return the error message, or ''.

    :param sha256: the fingerprint of the certificate that the host must present.
    """
    return await _probe_error(address, lambda chain: _sha256(chain[0]) == sha256)


async def members_reachability_error(members: Iterable[MemberAddress], ca_pem: str) -> str:
    """Check that this host can reach at least one member.

    Returns '' on success. If no member is reachable, returns a message with each member's error.

    :param ca_pem: the certificate of the cluster's CA.
    """
    ca = x509.load_pem_x509_certificate(ca_pem.encode())

    def is_signed_by_ca(chain: list[bytes]) -> bool:
        return is_signed_by(x509.load_der_x509_certificate(chain[0]), ca)

    candidates = [member for member in members if not member.address.endswith(":0")]
    errors = await asyncio.gather(
        *(_probe_error(member.address, is_signed_by_ca) for member in candidates)
    )
    if not all(errors):
        return ""
    return "; ".join(
        f"{member.name}: {error}" for member, error in zip(candidates, errors, strict=True)
    )


async def _probe_error(address: str, is_expected: Callable[[list[bytes]], bool]) -> str:
    try:
        chain, _ = await fetch_certificates(*parse_bind_address(address), PROBE_TIMEOUT_SECONDS)
    except BlixardError as error:
        return error.message
    return "" if is_expected(chain) else f"{address}: a different host or program responded"


def _sha256(certificate: bytes) -> str:
    return hashlib.sha256(certificate).hexdigest()
