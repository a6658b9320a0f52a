"""Errors for an unreachable daemon, worded identically for all transports."""

from __future__ import annotations

import socket

from blixard.model.errors import BlixardError, Code, Reason


class Unreachable(BlixardError):
    """A transport failure, not an error from the daemon. The call may or may not have started."""


class NotSent(Unreachable):
    """A transport failure before the call was sent, so the call has certainly not started."""


def unreachable(address: str, error: BaseException) -> Unreachable:
    """Return the error for a connection that failed or was lost."""
    if isinstance(error, PermissionError):
        return Unreachable(
            Code.PERMISSION_DENIED,
            f"no permission to open {address}: join the group blixard, or run as root",
        )
    reason = (error.strerror if isinstance(error, OSError) else None) or str(error)
    return unavailable(address, reason or type(error).__name__)


def unavailable(address: str, reason: str) -> Unreachable:
    """Return an UNAVAILABLE error that names the address and suggests what to check."""
    return Unreachable(
        Code.UNAVAILABLE,
        f"cannot reach {address}: {reason}; is blixardd running there?",
        # OpenSSL, gRPC and aioquic share no error type for a bad certificate, so check the message
        # text.
        reason=Reason.BAD_CERTIFICATE if "certificate" in reason.lower() else "",
    )


def probe(path: str) -> OSError | None:
    """Connect to a Unix socket and return the error, or None. Blocks briefly; use a thread."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(1.0)
        try:
            client.connect(path)
        except OSError as error:
            return error
    return None
