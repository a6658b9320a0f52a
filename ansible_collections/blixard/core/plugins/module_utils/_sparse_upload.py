# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Encodes an uncompressed tar archive for ImportVm without its zeros.

The body is `MAGIC`, followed by records. A record is two big-endian 32-bit numbers, the counts of
omitted zeros and of data bytes, and then that data. Together, they are at most `RECORD_BYTES_MAX`.

`scripts/write-generated` copies this module and its import into the Ansible collection.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from ansible_collections.blixard.core.plugins.module_utils._sparse import data_runs

MAGIC = b"blixard-sparse-1".ljust(512, b"\0")
"""As long as a tar header, so that a daemon without this encoding refuses the body at once."""
HEADER = struct.Struct(">II")
RECORD_BYTES_MAX = 1 << 20


def encode(data: bytes) -> bytes:
    """Return the records for the next part of the archive."""
    starts = range(0, len(data), RECORD_BYTES_MAX)
    views = (memoryview(data)[start : start + RECORD_BYTES_MAX] for start in starts)
    return b"".join(piece for view in views for piece in _records(view))


def _records(data: memoryview) -> Iterator[bytes | memoryview]:
    position = 0
    for start, stop in data_runs(data):
        yield HEADER.pack(start - position, stop - start)
        yield data[start:stop]
        position = stop
    if position < len(data):
        yield HEADER.pack(len(data) - position, 0)
