"""Reads small user-supplied text files with a size limit, in the encodings that editors use."""

from __future__ import annotations

import os
from pathlib import Path
from typing import BinaryIO

from blixard.model.syntax.sizes import format_bytes
from blixard.model.syntax.text_files import decode

BYTES_MAX = 4 << 20
"""The file size limit. Even the largest valid cloud-init user-data fits, encoded as UTF-16."""


class TooLarge(ValueError):
    """The file is too large to be the expected text, for example a disk image passed by mistake."""

    def __init__(self, size: int | None) -> None:
        subject = "the input is" if size is None else f"{format_bytes(size)} is"
        super().__init__(f"{subject} too large for a text file: at most {BYTES_MAX >> 20} MiB")


def read_text(path: Path) -> str:
    """Return the text of a file.

    :raises OSError, TooLarge, NotText: if the file is unreadable, too large or not text.
    """
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        if size > BYTES_MAX:
            raise TooLarge(size)
        return read_stream(file)


def read_stream(stream: BinaryIO) -> str:
    """Return the text of a stream whose size is unknown in advance, such as a pipe or a device."""
    data = stream.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise TooLarge(None)
    return decode(data)
