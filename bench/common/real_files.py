"""Provides data that compresses like a guest's: this machine's programs and libraries."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

from tests.system.lab.moves.files_guest import binaries


def real_data() -> Iterator[bytes]:
    """Yield the content of one file after another, without end.

    Each further pass over the files replaces every byte value except 0 with another. The data then
    compresses as before, but no tool can deduplicate it against an earlier pass.
    """
    for shift in count():
        table = bytes([0, *((value + shift) % 255 + 1 for value in range(255))])
        for file in binaries():
            yield file.read_bytes().translate(table) if shift else file.read_bytes()
