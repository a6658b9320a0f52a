"""Converts between QUIC close codes and BlixardErrors or messages."""

from __future__ import annotations

from aioquic.quic.events import ConnectionTerminated
from aioquic.quic.packet import QuicErrorCode
from aioquic.tls import AlertDescription

from blixard.model.errors import BlixardError, Code

CERTIFICATE_REQUIRED = QuicErrorCode.CRYPTO_ERROR + AlertDescription.certificate_required
BAD_CERTIFICATE = QuicErrorCode.CRYPTO_ERROR + AlertDescription.bad_certificate
NO_ALPN = QuicErrorCode.CRYPTO_ERROR + AlertDescription.no_application_protocol

_CERTIFICATE_ERRORS = frozenset(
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
_REFUSAL_BASE = 0x100
_CODES = tuple(Code)


def refusal_code(error: BlixardError) -> int:
    """Return the close code for a connection that the application refuses with `error`."""
    return _REFUSAL_BASE + _CODES.index(error.code)


def describe(termination: ConnectionTerminated) -> str:
    """Return a readable reason for the end of a connection."""
    if termination.reason_phrase:
        return termination.reason_phrase
    if termination.error_code in _CERTIFICATE_ERRORS:
        return "the certificate was rejected"
    return f"closed with code {termination.error_code:#x}" if termination.error_code else "closed"


def connect_error(termination: ConnectionTerminated, target: str) -> BlixardError:
    """Return the error that `connect` raises for a failed handshake."""
    message = f"{target}: {describe(termination)}"
    if termination.frame_type is None:
        position = termination.error_code - _REFUSAL_BASE
        code = _CODES[position] if 0 <= position < len(_CODES) else Code.UNAVAILABLE
    elif termination.error_code in _CERTIFICATE_ERRORS:
        code = Code.UNAUTHENTICATED
    elif termination.error_code == NO_ALPN or termination.reason_phrase == _NO_VERSION:
        code = Code.UNSUPPORTED
    else:
        code = Code.UNAVAILABLE
    return BlixardError(code, message)
