"""Converts BlixardErrors to gRPC statuses with trailing metadata, and back."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote, unquote

import grpc

from blixard.model.errors import BlixardError, Code
from blixard.transport.grpc.details import DETAILS_KEY, details_of
from blixard.transport.status import GRPC_STATUS
from blixard.transport.unreachable import unavailable

CODE_KEY = "blixard-code"
FIELD_KEY = "blixard-field"
REASON_KEY = "blixard-reason"
RETRY_AFTER_KEY = "blixard-retry-after"

_STATUS = {code: grpc.StatusCode[name] for code, name in GRPC_STATUS.items()}
_CODE = {status: code for code, status in _STATUS.items()}

# Third-party clients reject more than 8 KiB of trailing metadata and then do not report the call's
# status either. The two limits below apply to the percent-encoded text, in which one character may
# take twelve bytes.
_MESSAGE_BYTES_MAX = 6000
_FIELD_BYTES_MAX = 500
# The binary error details (google.rpc.Status) contain two more copies of the message, in base64. To
# stay below 8 KiB, the details are omitted if the message is longer than this size.
_DETAILED_BYTES_MAX = 1400


def status_of(
    error: BlixardError, status: grpc.StatusCode | None = None
) -> tuple[grpc.StatusCode, str, tuple[tuple[str, str | bytes], ...]]:
    """Return the status, details and trailing metadata with which to end a call.

    :param status: overrides the status that belongs to the error's code.
    """
    status = status or _STATUS[error.code]
    message, field = (
        _truncate(error.message, _MESSAGE_BYTES_MAX),
        _truncate(error.field, _FIELD_BYTES_MAX),
    )
    trailing: list[tuple[str, str | bytes]] = [(CODE_KEY, error.code.value)]
    if field:
        trailing.append((FIELD_KEY, quote(field, safe=".[]_-")))
    if error.reason:
        trailing.append((REASON_KEY, error.reason))
    if error.retry_after is not None:
        trailing.append((RETRY_AFTER_KEY, repr(float(error.retry_after))))
    if len(quote(message, safe=" ")) <= _DETAILED_BYTES_MAX:
        shortened = BlixardError(
            error.code, message, field=field, retry_after=error.retry_after, reason=error.reason
        )
        trailing.append((DETAILS_KEY, details_of(shortened, status.value[0])))
    return status, message, tuple(trailing)


def error_of(
    status: grpc.StatusCode,
    details: str,
    trailing: Iterable[tuple[str, str | bytes]],
    target: str = "the server",
) -> BlixardError | None:
    """Return the BlixardError of a failed call, or None if the daemon did not send the error.

    A status without Blixard's metadata comes from gRPC itself. Of those statuses, only deadline and
    size errors are converted to a BlixardError. For any other status, the caller must diagnose the
    connection.
    """
    metadata = {key: value for key, value in trailing if isinstance(value, str)}
    if CODE_KEY not in metadata:
        if status is grpc.StatusCode.DEADLINE_EXCEEDED:  # gRPC's text can be "Stream removed".
            return BlixardError(_CODE[status], f"{target} did not answer before the deadline")
        if status is grpc.StatusCode.RESOURCE_EXHAUSTED:
            return BlixardError(_CODE[status], details)
        return None
    codes = {code.value: code for code in Code}
    retry_after = metadata.get(RETRY_AFTER_KEY)
    return BlixardError(
        codes.get(metadata[CODE_KEY], _CODE.get(status, Code.INTERNAL)),
        details,
        field=unquote(metadata.get(FIELD_KEY, "")),
        retry_after=None if retry_after is None else float(retry_after),
        reason=metadata.get(REASON_KEY, ""),
    )


def current_errors(call: Any) -> list[BlixardError]:
    """Return a list with the daemon's error for this call, or an empty list if it sent none."""
    status = current_status(call)
    error = error_of(status.code(), status.details() or "", status.trailing_metadata() or ())
    return [] if error is None else [error]


def current_status(call: Any) -> Any:
    """Return the call's current status as the error that grpc would raise.

    If a write fails because the call has ended, grpc overwrites the call's status with INTERNAL.
    This function does not yield to the event loop, so that it reads the status before that can
    happen. No `await` is needed, because the coroutines `code`, `trailing_metadata` and `details`
    return without suspending once the call has a status.
    """
    return grpc.aio.AioRpcError(
        _run_without_waiting(call.code()),
        None,
        _run_without_waiting(call.trailing_metadata()),
        _run_without_waiting(call.details()),
    )


def most_specific_status(statuses: Iterable[Any], raised: Any) -> Any:
    """Return the status that best explains why a call failed.

    `statuses` were recorded when the call ended, and `raised` is the error that grpc raised. The
    first recorded status is returned, skipping any INTERNAL status that grpc itself generated. If
    no status remains, `raised` is returned.
    """
    for status in statuses:
        trailing = dict(status.trailing_metadata() or ())
        if CODE_KEY in trailing or status.code() is not grpc.StatusCode.INTERNAL:
            return status
    return raised


def _run_without_waiting(coroutine: Coroutine[Any, Any, Any]) -> Any:
    try:
        coroutine.send(None)
    except StopIteration as done:
        return done.value
    coroutine.close()
    raise AssertionError("a finished call must have a status")


def _truncate(text: str, limit: int) -> str:
    """Truncate `text` so that its percent-encoded form fits into `limit` bytes."""
    encoded = quote(text)
    if len(encoded) <= limit:
        return text
    kept = encoded[:limit]
    if "%" in kept[-2:]:
        kept = kept[: kept.rfind("%")]
    # The cut may split a multi-byte character, which is then dropped.
    return unquote(kept, errors="ignore") + "…"


@contextmanager
def translate_channel_close(target: str) -> Iterator[None]:
    """Turn the closing of a call's channel into an error.

    When the channel closes, grpc raises CancelledError in the calling task, although nothing
    cancelled that task. Without this translation, the task would end silently.

    :raises BlixardError: UNAVAILABLE instead of that CancelledError.
    """
    try:
        yield
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        raise unavailable(target, "the connection was closed") from None
