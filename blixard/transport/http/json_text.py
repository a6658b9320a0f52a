"""JSON bodies as programs save them: their encodings, and the place of what is no JSON."""

from __future__ import annotations

import re

from blixard.model import saved_text
from blixard.model.errors import BlixardError, Code

_BYTE = re.compile(r" \(byte (\d+)\)$")


def as_utf8(data: bytes) -> bytes:
    """A body in UTF-8 without a byte order mark. PowerShell writes one, or UTF-16.

    :raises BlixardError: INVALID_ARGUMENT where it is no text.
    """
    if data.startswith(b'{"'):  # nearly all: they are spared a copy
        return data
    return _text(data).encode()


def not_json(data: bytes, error: Exception) -> BlixardError:
    """What is wrong with a body of `as_utf8`, which msgspec was given stripped, and where."""
    text, said = _text(data), str(error)
    if found := _BYTE.search(said):
        byte = int(found[1]) + len(data) - len(data.lstrip())
        offset = len(data[:byte].decode(errors="ignore"))
        odd = saved_text.lookalike(text[offset : offset + 1])
        problem = f"this is {odd}" if odd else said[: found.start()]
    else:
        offset, problem = len(text.rstrip()), said
    line, column = saved_text.place(text, offset)
    return BlixardError(
        Code.INVALID_ARGUMENT, f"the body is not JSON: line {line}, column {column}: {problem}"
    )


def _text(data: bytes) -> str:
    try:
        return saved_text.decode(data)
    except saved_text.NotText as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"the body, {error}") from None
