"""Compresses image metadata, such as manifests and bitmaps. No I/O."""

from __future__ import annotations

import zlib

from blixard.model.errors import invalid


def deflate_metadata(data: bytes | bytearray) -> bytes:
    """Compress data with zlib at its fastest level."""
    return zlib.compress(data, 1)


def inflate_metadata(data: bytes | memoryview, max_bytes: int, field: str) -> bytes:
    """Decompress the output of `deflate_metadata`. The data may be untrusted.

    :param max_bytes: the maximum decompressed size.
    :raises BlixardError: INVALID_ARGUMENT for ``field`` if the data is invalid or too long.
    """
    inflate = zlib.decompressobj()
    try:
        plain = inflate.decompress(data, max_bytes + 1)
    except zlib.error as error:
        raise invalid(field, f"the data cannot be decompressed: {error}") from error
    if len(plain) > max_bytes or not inflate.eof:
        raise invalid(field, f"the data is truncated or longer than {max_bytes} bytes")
    return plain
