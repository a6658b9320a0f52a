"""Fetches a listener's certificate chain without verifying it or sending application data."""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

from blixard.model.errors import BlixardError, Code

TIMEOUT_SECONDS = 20.0
_PROTOCOLS = ["h2", "http/1.1"]


async def fetch_certificates(
    host: str, port: int, timeout_seconds: float = TIMEOUT_SECONDS
) -> tuple[list[bytes], str]:
    """Return a listener's certificates (DER, leaf first) and the protocol that ALPN selected.

    :raises BlixardError: UNAVAILABLE if the connection fails or times out.
    """
    # A separate task is not paced. uvloop raises RuntimeError if a TLS connection has already ended
    # when the connecting task resumes, and a joining host closes the connection at once.
    return await asyncio.get_running_loop().create_task(_fetch(host, port, timeout_seconds))


async def _fetch(host: str, port: int, timeout_seconds: float) -> tuple[list[bytes], str]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(_PROTOCOLS)
    try:
        async with asyncio.timeout(timeout_seconds):
            _, writer = await asyncio.open_connection(host, port, ssl=context)
    except (OSError, TimeoutError) as error:
        target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        raise BlixardError(
            Code.UNAVAILABLE, f"{target}: {str(error) or 'no answer'}", retry_after=1.0
        ) from error
    connection = writer.get_extra_info("ssl_object")
    try:
        return _unverified_chain(connection), connection.selected_alpn_protocol() or ""
    finally:
        writer.transport.abort()


def _unverified_chain(connection: Any) -> list[bytes]:
    if hasattr(connection, "get_unverified_chain"):
        return list(connection.get_unverified_chain())
    # Before Python 3.13 the method is private. Using it is safe, because those Python versions no
    # longer change.
    return [
        ssl.PEM_cert_to_DER_cert(certificate.public_bytes())
        for certificate in connection._sslobj.get_unverified_chain()
    ]
