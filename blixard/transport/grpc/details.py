"""An error as a google.rpc.Status, which the gRPC libraries of all languages can read."""

from __future__ import annotations

from typing import Any

from blixard.model.errors import BlixardError

DETAILS_KEY = "grpc-status-details-bin"
DOMAIN = "blixard"


def details_of(error: BlixardError, status: int) -> bytes:
    """The encoded Status: ErrorInfo, and BadRequest for a field, and RetryInfo for a time.

    :param status: the number of the status that the call ends with.
    """
    # Clients use this package too, and start without these.
    from google.rpc import error_details_pb2 as kinds  # noqa: PLC0415
    from google.rpc import status_pb2  # noqa: PLC0415

    details: list[Any] = [kinds.ErrorInfo(reason=error.code.value.upper(), domain=DOMAIN)]
    if error.field:
        violation = kinds.BadRequest.FieldViolation(field=error.field, description=error.message)
        details.append(kinds.BadRequest(field_violations=[violation]))
    if error.retry_after is not None:
        details.append(kinds.RetryInfo())
        details[-1].retry_delay.FromNanoseconds(round(error.retry_after * 1e9))
    whole = status_pb2.Status(code=status, message=error.message)
    for detail in details:
        whole.details.add().Pack(detail)
    data: bytes = whole.SerializeToString()
    return data
