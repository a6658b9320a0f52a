"""Defines the only error type that crosses layers.

Programs decide what to do from the code; the message is for people. Each transport has one table
that maps the codes to its own status (HTTP status, gRPC status code). Third-party exceptions
(libvirtError, a driver's OSError) never leave the package in which they were raised.
"""

from __future__ import annotations

from enum import StrEnum


class Code(StrEnum):
    """The kind of an error, classified by what the caller can do next."""

    INVALID_ARGUMENT = "invalid_argument"  # change the request
    UNAUTHENTICATED = "unauthenticated"  # provide credentials
    PERMISSION_DENIED = "permission_denied"  # obtain the permission
    NOT_FOUND = "not_found"  # name something that exists
    ALREADY_EXISTS = "already_exists"  # choose another name
    FAILED_PRECONDITION = "failed_precondition"  # change the system's state first
    CONFLICT = "conflict"  # read again and retry
    RESOURCE_EXHAUSTED = "resource_exhausted"  # free resources, or request less
    UNAVAILABLE = "unavailable"  # retry later, on this node or another
    DEADLINE_EXCEEDED = "deadline_exceeded"  # timed out; the outcome may be unknown
    UNSUPPORTED = "unsupported"  # this server does not support the request
    INTERNAL = "internal"  # a bug: report it


class BlixardError(Exception):
    """An operational error with a code, a human-readable message and the field it concerns.

    :param code: the kind of error.
    :param message: one sentence that names the wrong value and what is valid; never a secret.
    :param field: dotted path of the request field, for example ``spec.vcpus``.
    :param retry_after: seconds to wait before a retry, or None.
    """

    def __init__(
        self,
        code: Code,
        message: str,
        *,
        field: str = "",
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.field = field
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"{self.field}: {self.message}" if self.field else self.message


def invalid(field: str, message: str) -> BlixardError:
    """Return an INVALID_ARGUMENT error for one field of a request."""
    return BlixardError(Code.INVALID_ARGUMENT, message, field=field)
