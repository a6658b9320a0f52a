"""Describes failed deliveries without the secrets that a library's own error text may contain."""

from __future__ import annotations

import os
import socket
import ssl


class DeliveryError(Exception):
    """A target has not accepted a message. The text contains no secret."""


class RejectedError(DeliveryError):
    """A target has refused a message, possibly because of its size or content."""


def describe_connection_error(error: BaseException) -> str:
    """Return the cause of a failed connection, from the error and the errors that led to it."""
    chain = [error]
    while (cause := chain[-1].__cause__) is not None:
        chain.append(cause)
    for cause in reversed(chain):  # The libraries' wrappers have fewer details than the original.
        if isinstance(cause, ssl.SSLCertVerificationError):
            return (
                f"the server's certificate is not trusted ({cause.verify_message}): check the host "
                "name, or give the target the certificate of the server's CA"
            )
        if isinstance(cause, ssl.SSLError):
            return "the TLS handshake has failed: check that the server uses TLS on this port"
        if isinstance(cause, socket.gaierror):
            return "the server's name cannot be resolved"
        if isinstance(cause, TimeoutError):
            return "the server has not answered in time"
        if isinstance(cause, OSError) and cause.errno:
            return f"the connection has failed: {os.strerror(cause.errno)}"
    return f"the server has closed the connection or sent an invalid reply ({type(error).__name__})"
