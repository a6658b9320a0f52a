"""Interprets the status and headers of an HTTP response for a resumable download. No I/O.

RFC 9110: conditional ranges in 13.1.5 (If-Range), 14.2 (Range) and 14.4 (Content-Range).
"""

from __future__ import annotations

import re
from collections.abc import Mapping

import msgspec

from blixard.model.errors import BlixardError, Code, invalid

_TRANSIENT = frozenset({408, 425, 429, 500, 502, 503, 504})
_REDIRECTS = frozenset({301, 302, 303, 307, 308})
_CONTENT_RANGE = re.compile(r"bytes ([0-9]{1,18})-([0-9]{1,18})/([0-9]{1,18}|\*)")
_LENGTH = re.compile(r"[0-9]{1,18}")
_STRONG_ETAG = re.compile(r'"[!#-~]{0,512}"')


class Position(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a download.

    :param offset: the number of bytes received.
    :param total: the total length, or None if no response has stated it.
    :param etag: the strong entity tag of the received content, or ''.
    :param verified: whether the expected hash of the content is known. If the file changes on the
        server before a download resumes, that hash reveals the change.
    """

    offset: int = 0
    total: int | None = None
    etag: str = ""
    verified: bool = False

    @property
    def is_resumable(self) -> bool:
        """Whether the remainder can be requested and validated as part of the same content."""
        return self.offset > 0 and (bool(self.etag) or self.verified)

    def request_headers(self) -> dict[str, str]:
        """Return the headers for the next request.

        If `is_resumable` is true, the headers ask only for the remaining bytes.
        """
        headers = {"Accept-Encoding": "identity"}
        if self.is_resumable:
            headers["Range"] = f"bytes={self.offset}-"
            if self.etag:
                headers["If-Range"] = self.etag
        return headers


class Body(msgspec.Struct, frozen=True, kw_only=True):
    """A response with data. The body's first byte is at ``position.offset`` in the file."""

    position: Position


class Redirect(msgspec.Struct, frozen=True):
    """A redirect."""

    location: str


class Retry(msgspec.Struct, frozen=True, kw_only=True):
    """The request should be retried after a pause.

    :param restart: the received data must be discarded, because the content has changed.
    """

    reason: str
    restart: bool = False


def classify_response(
    status: int, headers: Mapping[str, str], position: Position
) -> Body | Redirect | Retry:
    """Classify the response to a request made with ``position.request_headers()``.

    :param headers: a case-insensitive mapping.
    :raises BlixardError: NOT_FOUND, or FAILED_PRECONDITION if a retry cannot help, both with field
        ``url``. INVALID_ARGUMENT, field ``sha256``, if neither the length nor a hash is known, so
        that truncation could not be detected.
    """
    if status in _REDIRECTS and headers.get("Location"):
        return Redirect(headers["Location"])
    if status in _TRANSIENT:
        return Retry(reason=f"the server responded with status {status}")
    if status in {404, 410}:
        raise BlixardError(
            Code.NOT_FOUND, f"the server responded with status {status}", field="url"
        )
    if status in {401, 403}:
        raise download_error(
            f"the server responded with status {status}: credentials are missing or were "
            "rejected; pass a user and password, or a header (--user, --header)"
        )
    if status == 416 and position.is_resumable:
        return Retry(reason="the file on the server became shorter", restart=True)
    if status not in {200, 206} or (status == 206 and not position.is_resumable):
        raise download_error(f"the server responded with status {status} instead of 200")
    if headers.get("Content-Encoding", "identity").lower() != "identity":
        raise download_error(
            "the server applied a content encoding, although identity was requested"
        )
    return (
        _partial_response(headers, position) if status == 206 else _full_response(headers, position)
    )


def _full_response(headers: Mapping[str, str], position: Position) -> Body:
    total = _content_length(headers)
    if total is None and not position.verified:
        raise invalid(
            "sha256",
            "missing: the server does not report the file's length, so a checksum is required to "
            "verify that the download is complete",
        )
    return Body(position=Position(total=total, etag=_etag(headers), verified=position.verified))


def _partial_response(headers: Mapping[str, str], position: Position) -> Body | Retry:
    match = _CONTENT_RANGE.fullmatch(headers.get("Content-Range", ""))
    if match is None or int(match[1]) != position.offset:
        return Retry(reason="the server sent a different range than was requested", restart=True)
    stop = int(match[2]) + 1
    total = position.total if match[3] == "*" else int(match[3])
    length = _content_length(headers)
    etag = _etag(headers)
    is_same_content = (
        position.total in {None, total}
        and (not etag or not position.etag or etag == position.etag)
        and stop > position.offset
        and (total is None or stop <= total)
        and length in {None, stop - position.offset}
    )
    if not is_same_content:
        return Retry(reason="the file changed during the download", restart=True)
    return Body(position=msgspec.structs.replace(position, total=total))


def _content_length(headers: Mapping[str, str]) -> int | None:
    text = headers.get("Content-Length")
    if text is None or "Transfer-Encoding" in headers:  # RFC 9112, 6.3: overrides Content-Length
        return None
    if not _LENGTH.fullmatch(text):
        raise download_error("the server sent a Content-Length that is not a number")
    return int(text)


def _etag(headers: Mapping[str, str]) -> str:
    """Return a strong ETag, or ''. A weak one does not guarantee equal bytes (RFC 9110, 8.8.1)."""
    etag = headers.get("ETag", "")
    return etag if _STRONG_ETAG.fullmatch(etag) else ""


def download_error(message: str) -> BlixardError:
    """Return the error for a URL that cannot be downloaded."""
    return BlixardError(Code.FAILED_PRECONDITION, message, field="url")
