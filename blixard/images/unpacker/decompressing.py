"""Decompresses an xz, gzip, zstd or bzip2 file as a stream, in bounded memory.

The libraries' own readers can silently return incomplete content. zstandard does so if a file is
truncated, and lzma and bz2 do so if the file's second stream is damaged. This module requires every
stream to end properly.
"""

from __future__ import annotations

import bz2
import lzma
import struct
import zlib
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from typing import IO

import zstandard

from blixard.images.formats.containers import SourceFormat
from blixard.images.unpacker import xz
from blixard.model.errors import BlixardError, invalid

PIECE_BYTES = 1 << 20

# The zstd decoder gets its input in small parts, because that is the only way to limit the output
# of one call. The output can be 32768 times as large as the input.
_ZSTD_INPUT_BYTES = 4096
_ZSTD_WINDOW_BYTES = 1 << 31  # zstd --long=31
_XZ_FOOTER = struct.Struct("<4xI2x2s")
_XZ_INDEX_BYTES_MAX = 16 << 20

_Stream = Generator[bytes, None, bytes]
"""Yields one stream's content, and returns the input that was read beyond the stream's end."""


def decompress_file(form: SourceFormat, file: IO[bytes]) -> Iterator[bytes]:
    """Yield the decompressed content of a file on disk. xz files are decoded on several cores."""
    if form is SourceFormat.XZ and xz.is_available():
        try:
            yield from xz.decompress(file.fileno(), PIECE_BYTES)
        except lzma.LZMAError as error:
            raise damaged_error(form) from error
    else:
        yield from decompress_streams(form, iter(partial(file.read, PIECE_BYTES), b""))


def decompress_streams(form: SourceFormat, pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the content of all streams in a file.

    :raises BlixardError: if the file is damaged.
    """
    data = next(pieces)
    try:
        while data:
            data = yield from _decode_stream(form, data, pieces)
            # Zeros may pad a stream. gzip also ignores other trailing data, such as a signature.
            data = data.lstrip(b"\0")
            while len(data) < 2 and (next_piece := next(pieces, b"")):
                data = (data + next_piece).lstrip(b"\0")
            if form is SourceFormat.GZIP and not data.startswith(b"\x1f\x8b"):
                return
    except (lzma.LZMAError, zlib.error, zstandard.ZstdError) as error:
        raise damaged_error(form) from error


def damaged_error(form: SourceFormat) -> BlixardError:
    """Return the error for a damaged or truncated file."""
    return invalid(
        "source", f"the {form.value} file is damaged or truncated: download or copy it again"
    )


def declared_size(form: SourceFormat, read: Callable[[int, int], bytes], size: int) -> int:
    """Return a lower bound for the content size from the file's metadata, or 0 if unknown.

    :param read: reads bytes of the file, given an offset and a count.
    """
    with suppress(zstandard.ZstdError, struct.error):
        if form is SourceFormat.ZSTD:
            return max(0, zstandard.frame_content_size(read(0, 18)))
        if form is SourceFormat.XZ and size > _XZ_FOOTER.size:
            words, magic = _XZ_FOOTER.unpack(read(size - _XZ_FOOTER.size, _XZ_FOOTER.size))
            length = 4 * (words + 1)
            if magic == b"YZ" and length <= min(size - _XZ_FOOTER.size, _XZ_INDEX_BYTES_MAX):
                # The index of the last stream: the number of blocks, then the compressed and
                # uncompressed size of each block.
                numbers = _decode_varints(read(size - _XZ_FOOTER.size - length + 1, length - 5))
                return sum(list(numbers)[2::2])
    return 0


def _decode_varints(data: bytes) -> Iterator[int]:
    """Decode xz variable-length integers: seven bits per byte, least significant first."""
    number = shift = 0
    for byte in data:
        number, shift = number | (byte & 0x7F) << shift, min(shift + 7, 63)
        if byte < 0x80:
            yield number
            number = shift = 0


def _decode_stream(form: SourceFormat, data: bytes, pieces: Iterator[bytes]) -> _Stream:
    if form is SourceFormat.GZIP:
        return _gzip(data, pieces)
    if form is SourceFormat.ZSTD:
        return _zstd(data, pieces)
    return _xz_or_bzip2(form, data, pieces)


def _next_input(form: SourceFormat, pieces: Iterator[bytes]) -> bytes:
    if data := next(pieces, b""):
        return data
    raise damaged_error(form)


def _xz_or_bzip2(form: SourceFormat, data: bytes, pieces: Iterator[bytes]) -> _Stream:
    decoder = (
        lzma.LZMADecompressor(lzma.FORMAT_XZ) if form is SourceFormat.XZ else bz2.BZ2Decompressor()
    )
    while True:
        try:
            content = decoder.decompress(data, PIECE_BYTES)
        except OSError as error:  # bz2 reports invalid data as OSError
            raise damaged_error(form) from error
        if content:
            yield content
        if decoder.eof:
            return decoder.unused_data
        data = _next_input(form, pieces) if decoder.needs_input else b""


def _gzip(data: bytes, pieces: Iterator[bytes]) -> _Stream:
    decoder = zlib.decompressobj(16 + zlib.MAX_WBITS)
    while True:
        if content := decoder.decompress(data, PIECE_BYTES):
            yield content
        if decoder.eof:
            return decoder.unused_data
        data = decoder.unconsumed_tail
        if not data and len(content) < PIECE_BYTES:
            data = _next_input(SourceFormat.GZIP, pieces)


def _zstd(data: bytes, pieces: Iterator[bytes]) -> _Stream:
    decoder = zstandard.ZstdDecompressor(max_window_size=_ZSTD_WINDOW_BYTES).decompressobj()
    while True:
        for start in range(0, len(data), _ZSTD_INPUT_BYTES):
            stop = start + _ZSTD_INPUT_BYTES
            if content := decoder.decompress(data[start:stop]):
                yield content
            if decoder.eof:
                return decoder.unused_data + data[stop:]
        data = _next_input(SourceFormat.ZSTD, pieces)
