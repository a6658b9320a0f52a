"""The exception that terminates a client's connection."""

from __future__ import annotations

from h2.errors import ErrorCodes


class ConnectionFault(Exception):
    """The client violated the protocol or exceeded a limit, and must be disconnected.

    :param reason: the error code sent to the client (RFC 9113, section 7).
    """

    def __init__(self, reason: ErrorCodes, message: str) -> None:
        super().__init__(message)
        self.reason = reason
