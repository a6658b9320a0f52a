"""Handles terminals that are not UTF-8, and input that is invalid in the terminal's encoding."""

from __future__ import annotations

import codecs
import io
import os
import sys
from pathlib import Path
from typing import TextIO


def tolerate_encoding_errors() -> None:
    """Make the standard streams tolerate encoding errors.

    Output that the terminal cannot show is escaped, and undecodable input does not abort a prompt.
    A stream that was closed when the program started is replaced by /dev/null.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, Path(os.devnull).open(mode, encoding="utf-8"))  # noqa: SIM115
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        sys.stdout.reconfigure(errors="backslashreplace")
    if isinstance(sys.stdin, io.TextIOWrapper) and sys.stdin.errors == "strict":
        sys.stdin.reconfigure(errors="surrogateescape")


def is_unicode(stream: TextIO) -> bool:
    """Return whether a stream's encoding is UTF-8."""
    return codecs.lookup(stream.encoding or "utf-8").name == "utf-8"


def decoding_error_message(error: BaseException | None) -> str:
    """Explain `error` if it was caused by undecodable bytes in an argument or variable.

    Return '' for any other error.
    """
    while error is not None and not isinstance(error, UnicodeEncodeError):
        error = error.__cause__
    if error is None:
        return ""
    return (
        f"an argument has bytes that are not {sys.getfilesystemencoding().upper()}: set LANG to "
        "the encoding that the terminal sends"
    )
