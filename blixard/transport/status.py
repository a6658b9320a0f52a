"""Maps error codes to HTTP and gRPC statuses. Both tables are part of the public API.

gRPC statuses are given by name, because only `blixard.transport.grpc` imports the library.
"""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code

HTTP_STATUS: dict[Code, int] = {
    Code.INVALID_ARGUMENT: 400,
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.FAILED_PRECONDITION: 412,
    Code.CONFLICT: 409,
    Code.RESOURCE_EXHAUSTED: 507,
    Code.UNAVAILABLE: 503,
    Code.DEADLINE_EXCEEDED: 504,
    Code.UNSUPPORTED: 501,
    Code.INTERNAL: 500,
}

CONTENT_TOO_LARGE, TOO_MANY_REQUESTS = 413, 429


class TooLongError(BlixardError):
    """A request exceeds the transport's size limit."""

    def __init__(self, message: str) -> None:
        super().__init__(Code.RESOURCE_EXHAUSTED, message)


def http_status(error: BlixardError) -> int:
    """Return an error's HTTP status. Size and rate limits get 413 and 429 instead of 507."""
    if isinstance(error, TooLongError):
        return CONTENT_TOO_LARGE
    if error.code is Code.RESOURCE_EXHAUSTED and error.retry_after is not None:
        return TOO_MANY_REQUESTS
    return HTTP_STATUS[error.code]


GRPC_STATUS: dict[Code, str] = {
    Code.INVALID_ARGUMENT: "INVALID_ARGUMENT",
    Code.UNAUTHENTICATED: "UNAUTHENTICATED",
    Code.PERMISSION_DENIED: "PERMISSION_DENIED",
    Code.NOT_FOUND: "NOT_FOUND",
    Code.ALREADY_EXISTS: "ALREADY_EXISTS",
    Code.FAILED_PRECONDITION: "FAILED_PRECONDITION",
    Code.CONFLICT: "ABORTED",
    Code.RESOURCE_EXHAUSTED: "RESOURCE_EXHAUSTED",
    Code.UNAVAILABLE: "UNAVAILABLE",
    Code.DEADLINE_EXCEEDED: "DEADLINE_EXCEEDED",
    Code.UNSUPPORTED: "UNIMPLEMENTED",
    Code.INTERNAL: "INTERNAL",
}
