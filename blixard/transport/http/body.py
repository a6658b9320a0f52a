"""Reads HTTP request bodies on demand, with size and time limits."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web_protocol import RequestPayloadError

from blixard.model.errors import BlixardError, Code, invalid
from blixard.transport.limits import Limits
from blixard.transport.status import TooLongError

_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_TEXT_CONTENT_TYPES = ("application/x-www-form-urlencoded", "application/json")
_RAW_BODY_HINT = (
    "send only the file's raw bytes, as application/octet-stream: with curl, -H 'Content-Type: "
    "application/octet-stream' -X POST -T FILE"
)


async def read_request(request: web.BaseRequest, limits: Limits) -> bytes:
    """Read the complete body of a call that is not an upload.

    :raises BlixardError: RESOURCE_EXHAUSTED if the body is too long; also the errors of
        `read_upload`.
    """
    if (request.content_length or 0) > limits.max_request_bytes:
        raise _too_long_error(limits)
    if request.content.is_eof() and request.content.exception() is None:
        # Most bodies arrive together with the headers, and can be read without a timeout.
        body = request.content.read_nowait()
        if len(body) > limits.max_request_bytes:
            raise _too_long_error(limits)
        return body
    data = bytearray()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + limits.read_seconds
    # One deadline covers the complete body. The body is small, and a client that sends it byte by
    # byte could otherwise hold the connection indefinitely.
    async for part in _read_parts(request, limits, lambda: deadline):
        data += part
        if len(data) > limits.max_request_bytes:
            raise _too_long_error(limits)
    return bytes(data)


def read_upload(
    request: web.BaseRequest, limits: Limits, *, binary: bool
) -> AsyncGenerator[bytes, None]:
    """Yield an upload's body as it arrives, with backpressure on the client.

    The first read sends ``100 Continue`` to a client that sent ``Expect: 100-continue``.

    :param binary: reject a body that curl has damaged by sending it as text. Set this for a disk or
        an archive that comes without a hash or size to verify it.
    :raises BlixardError: DEADLINE_EXCEEDED if the client stalls; INVALID_ARGUMENT for a broken
        encoding or a form; UNAVAILABLE if the connection is lost.
    """
    content_type = request.headers.get("Content-Type", "").partition(";")[0].strip().lower()
    if content_type.startswith("multipart/"):
        raise invalid("Content-Type", f"the body is a form ({content_type[:40]}): {_RAW_BODY_HINT}")
    loop = asyncio.get_running_loop()
    parts = _read_parts(request, limits, lambda: loop.time() + limits.read_seconds)
    return (
        _reject_text(parts, content_type)
        if binary and content_type in _TEXT_CONTENT_TYPES
        else parts
    )


async def _reject_text(
    parts: AsyncGenerator[bytes, None], content_type: str
) -> AsyncGenerator[bytes, None]:
    """Yield a body that has a text content type, and fail at the end if it had no NUL byte.

    curl sends the same content type for --data-binary and for -d. With --data-binary the file
    arrives intact, but -d drops NUL bytes and line ends. Every disk and archive contains a NUL
    byte, so a body without any NUL byte has been damaged.
    """
    has_zero_byte = False
    async with aclosing(parts):
        async for part in parts:
            has_zero_byte = has_zero_byte or b"\0" in part
            yield part
    if not has_zero_byte:
        raise invalid(
            "Content-Type",
            f"the body is text ({content_type}), as sent by curl -d: {_RAW_BODY_HINT}",
        )


def is_incomplete(request: web.BaseRequest) -> bool:
    """Return whether part of the body has not arrived yet."""
    return request.body_exists and not request.content.is_eof()


async def _read_parts(
    request: web.BaseRequest, limits: Limits, deadline: Callable[[], float]
) -> AsyncGenerator[bytes, None]:
    if request.headers.get("Expect", "").lower() == "100-continue" and is_incomplete(request):
        await request.writer.write(_CONTINUE)
        request.writer.output_size = 0
    while True:
        try:
            async with asyncio.timeout_at(deadline()):
                part = await request.content.readany()
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"timed out reading the request body after {limits.read_seconds:g} s",
            ) from error
        except (RequestPayloadError, HttpProcessingError) as error:
            raise BlixardError(
                Code.INVALID_ARGUMENT, "the encoding of the request body is invalid"
            ) from error
        except ConnectionError as error:
            raise BlixardError(
                Code.UNAVAILABLE, "the connection was lost before the request body was complete"
            ) from error
        if not part:
            return
        yield part


def _too_long_error(limits: Limits) -> BlixardError:
    return TooLongError(f"the request is too long: at most {limits.max_request_bytes} bytes")
