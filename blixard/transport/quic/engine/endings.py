"""Converts between QUIC close codes and BlixardErrors or messages."""

from __future__ import annotations

from aioquic.quic.events import ConnectionTerminated
from aioquic.quic.packet import QuicErrorCode
from aioquic.tls import AlertDescription

from blixard.model.errors import BlixardError, Code

CERTIFICATE_REQUIRED = QuicErrorCode.CRYPTO_ERROR + AlertDescription.certificate_required
BAD_CERTIFICATE = QuicErrorCode.CRYPTO_ERROR + AlertDescription.bad_certificate
NO_ALPN = QuicErrorCode.CRYPTO_ERROR + AlertDescription.no_application_protocol

_CERTIFICATES = frozenset(
    QuicErrorCode.CRYPTO_ERROR + alert
    for alert in (
        AlertDescription.bad_certificate,
        AlertDescription.unsupported_certificate,
        AlertDescription.certificate_revoked,
        AlertDescription.certificate_expired,
        AlertDescription.certificate_unknown,
        AlertDescription.unknown_ca,
        AlertDescription.access_denied,
        AlertDescription.decrypt_error,
        AlertDescription.certificate_required,
    )
)
_NO_VERSION = "Could not find a common protocol version"

# Application close codes for refusals start here, in the order of Code.
_REFUSED = 0x100
_CODES = tuple(Code)


def refusal(error: BlixardError) -> int:
    """Return the close code for a connection that `accept` refuses with `error`."""
    return _REFUSED + _CODES.index(error.code)


def words(end: ConnectionTerminated) -> str:
    """Return a readable reason for the end of a connection."""
    if end.reason_phrase:
        return end.reason_phrase
    if end.error_code in _CERTIFICATES:
        return "the certificate was rejected"
    return f"closed with code {end.error_code:#x}" if end.error_code else "closed"


def not_connected(end: ConnectionTerminated, where: str) -> BlixardError:
    """Return the error that `connect` raises for a failed handshake."""
    message = f"{where}: {words(end)}"
    if end.frame_type is None:
        place = end.error_code - _REFUSED
        code = _CODES[place] if 0 <= place < len(_CODES) else Code.UNAVAILABLE
    elif end.error_code in _CERTIFICATES:
        code = Code.UNAUTHENTICATED
    elif end.error_code == NO_ALPN or end.reason_phrase == _NO_VERSION:
        code = Code.UNSUPPORTED
    else:
        code = Code.UNAVAILABLE
    return BlixardError(code, message)
