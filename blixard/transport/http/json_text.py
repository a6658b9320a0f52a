"""Normalizes the text encoding of JSON bodies and locates syntax errors."""

from __future__ import annotations

import re

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import text_files

_BYTE_OFFSET = re.compile(r" \(byte (\d+)\)$")


def as_utf8(data: bytes) -> bytes:
    """Convert a body to UTF-8 without a byte order mark. PowerShell writes a BOM or UTF-16.

    :raises BlixardError: INVALID_ARGUMENT if the body is not text.
    """
    if data.startswith(b'{"'):  # the common case, which needs no copy
        return data
    return _decode_text(data).encode()


def invalid_json_error(data: bytes, error: Exception) -> BlixardError:
    """Return an error with line and column for invalid JSON.

    `data` is the result of `as_utf8`. `error` is from msgspec, which parsed `data.strip()`.
    """
    text, message = _decode_text(data), str(error)
    if match := _BYTE_OFFSET.search(message):
        byte = int(match[1]) + len(data) - len(data.lstrip())
        offset = len(data[:byte].decode(errors="ignore"))
        lookalike = text_files.lookalike(text[offset : offset + 1])
        problem = f"this is {lookalike}" if lookalike else message[: match.start()]
    else:
        offset, problem = len(text.rstrip()), message
    line, column = text_files.place(text, offset)
    return BlixardError(
        Code.INVALID_ARGUMENT, f"the body is not JSON: line {line}, column {column}: {problem}"
    )


def _decode_text(data: bytes) -> str:
    try:
        return text_files.decode(data)
    except text_files.NotText as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"the request body, {error}") from None
