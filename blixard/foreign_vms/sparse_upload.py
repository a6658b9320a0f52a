"""Encodes the archive of `blixard.foreign_vms.upload` without its zeros.

The body is `MAGIC`, followed by records. A record is two big-endian 32-bit numbers, the counts of
omitted zeros and of data bytes, and then that data. Together, they are at most `RECORD_BYTES_MAX`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from blixard.fileio.sparse import data_runs
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.vm_archive import BLOCK_BYTES, refused

MAGIC = b"blixard-sparse-1".ljust(BLOCK_BYTES, b"\0")
"""As long as a tar header, so that a daemon without this encoding refuses the body at once."""
HEADER = struct.Struct(">II")
RECORD_BYTES_MAX = 1 << 20


def encode(data: bytes) -> bytes:
    """Return the records for the next part of the archive."""
    starts = range(0, len(data), RECORD_BYTES_MAX)
    views = (memoryview(data)[start : start + RECORD_BYTES_MAX] for start in starts)
    return b"".join(piece for view in views for piece in _records(view))


def read_header(header: bytes) -> tuple[int, int]:
    """Return a record's counts of zeros and of data bytes, or raise INVALID_ARGUMENT."""
    zero_count, data_count = HEADER.unpack(header)
    if not 0 < zero_count + data_count <= RECORD_BYTES_MAX:
        raise refused("is damaged: a sparse record has an invalid length")
    return zero_count, data_count


def is_unsupported(error: BlixardError) -> bool:
    """Return whether `error` is the reply to `MAGIC` up to version 0.17.0, which has no reason."""
    wordings = ("is not a tar archive", "is no tar archive")
    return error.code is Code.INVALID_ARGUMENT and any(text in error.message for text in wordings)


def _records(data: memoryview) -> Iterator[bytes | memoryview]:
    position = 0
    for start, stop in data_runs(data):
        yield HEADER.pack(start - position, stop - start)
        yield data[start:stop]
        position = stop
    if position < len(data):
        yield HEADER.pack(len(data) - position, 0)
