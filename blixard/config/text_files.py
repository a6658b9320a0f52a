"""Small text files that people name: read with a limit, in the encodings that editors save."""

from __future__ import annotations

import os
from pathlib import Path
from typing import BinaryIO

from blixard.model.saved_text import decode
from blixard.model.sizes import format_bytes

BYTES_MAX = 4 << 20
"""More than any text that is taken, user-data in UTF-32 too."""


class TooLarge(ValueError):
    """A file that cannot be the text that is wanted: a disk image in its place, for instance."""

    def __init__(self, size: int | None) -> None:
        has = "it is" if size is None else f"{format_bytes(size)} are"
        super().__init__(f"{has} too much for a text: at most {BYTES_MAX >> 20} MiB")


def read_text(path: Path) -> str:
    """The text of a file. :raises OSError, TooLarge, NotText: where there is none."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        if size > BYTES_MAX:
            raise TooLarge(size)
        return read_stream(file)


def read_stream(stream: BinaryIO) -> str:
    """As `read_text`, where the size shows only by reading: of a pipe or a device."""
    data = stream.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise TooLarge(None)
    return decode(data)
