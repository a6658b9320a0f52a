"""Encodes an error as a google.rpc.Status, which gRPC libraries in all languages can read."""

from __future__ import annotations

from typing import Any

from blixard.model.errors import BlixardError

DETAILS_KEY = "grpc-status-details-bin"
DOMAIN = "blixard"


def details_of(error: BlixardError, status: int) -> bytes:
    """Return the encoded Status: ErrorInfo, plus BadRequest and RetryInfo where they apply.

    :param status: the numeric status with which the call ends.
    """
    # Imported late to keep client startup fast.
    from google.rpc import error_details_pb2 as kinds  # noqa: PLC0415
    from google.rpc import status_pb2  # noqa: PLC0415

    metadata = {"reason": error.reason} if error.reason else {}
    details: list[Any] = [
        kinds.ErrorInfo(reason=error.code.value.upper(), domain=DOMAIN, metadata=metadata)
    ]
    if error.field:
        violation = kinds.BadRequest.FieldViolation(field=error.field, description=error.message)
        details.append(kinds.BadRequest(field_violations=[violation]))
    if error.retry_after is not None:
        details.append(kinds.RetryInfo())
        details[-1].retry_delay.FromNanoseconds(round(error.retry_after * 1e9))
    message = status_pb2.Status(code=status, message=error.message)
    for detail in details:
        message.details.add().Pack(detail)
    data: bytes = message.SerializeToString()
    return data
