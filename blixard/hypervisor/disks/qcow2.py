"""Parses the header of a qcow2 file (size, backing file) without opening the image in QEMU.

Source: QEMU, docs/interop/qcow2.txt. All integers are big-endian. Reading the header takes no
image lock, so it also works while a guest runs on the file.
"""

from __future__ import annotations

import struct

import msgspec

MAGIC = b"QFI\xfb"
HEADER_READ_BYTES = 65536  # one default cluster: the header, its extensions and the name fit
MAX_NAME_BYTES = 1023

_FIXED = struct.Struct(">4sIQIIQ")  # magic, version, name offset, name size, cluster bits, size
_EXTENSION = struct.Struct(">II")
_V2_HEADER_BYTES = 72
_V3_LENGTH_OFFSET = 100
_BACKING_FORMAT = 0xE2792ACA
_BITMAPS = 0x23852875
_BITMAPS_FIELDS = struct.Struct(">I4xQQ")  # bitmap count, directory length, directory offset
_INCOMPATIBLE_LAST_BYTE, _CORRUPT = 79, 2
_AUTOCLEAR_LAST_BYTE = 95
_END = 0


class Qcow2Header(msgspec.Struct, frozen=True, kw_only=True):
    """The header fields that Blixard uses. An absent backing file or format is ''."""

    size_bytes: int
    backing_path: str
    backing_format: str


def parse_header(data: bytes) -> Qcow2Header:
    """Parse the header at the start of ``data``. Raises ValueError describing any defect."""
    if len(data) < _V2_HEADER_BYTES or data[:4] != MAGIC:
        raise ValueError("not a qcow2 image")
    _, version, name_offset, name_bytes, _, size = _FIXED.unpack_from(data)
    if version not in (2, 3):
        raise ValueError(f"qcow2 version {version} is not supported")
    if name_bytes > MAX_NAME_BYTES or name_offset + name_bytes > len(data):
        raise ValueError("the backing file name lies outside the header")
    backing = data[name_offset : name_offset + name_bytes] if name_offset else b""
    return Qcow2Header(
        size_bytes=size,
        backing_path=backing.decode("utf-8", "surrogateescape"),
        backing_format=_extension(data, version, _BACKING_FORMAT).decode("ascii", "replace"),
    )


def is_marked_corrupt(data: bytes) -> bool:
    """Return whether a valid header has the corrupt flag, which makes QEMU refuse writes."""
    return _FIXED.unpack_from(data)[1] >= 3 and bool(data[_INCOMPATIBLE_LAST_BYTE] & _CORRUPT)


def bitmap_directory(data: bytes) -> tuple[int, int, int]:
    """Return the bitmap count and the directory's offset and length. Raises like parse_header.

    A program without bitmap support clears an autoclear bit when it writes. The count is then 0.
    """
    parse_header(data)
    version = _FIXED.unpack_from(data)[1]
    found = _extension(data, version, _BITMAPS)
    if version < 3 or len(found) != _BITMAPS_FIELDS.size or not data[_AUTOCLEAR_LAST_BYTE] & 1:
        return 0, 0, 0
    count, length, offset = _BITMAPS_FIELDS.unpack(found)
    return count, offset, length


def _extensions_offset(data: bytes, version: int) -> int:
    if version == 2:
        return _V2_HEADER_BYTES
    if len(data) < _V3_LENGTH_OFFSET + 4:
        raise ValueError("the header is cut short")
    length: int = struct.unpack_from(">I", data, _V3_LENGTH_OFFSET)[0]
    return length


def _extension(data: bytes, version: int, wanted: int) -> bytes:
    offset = _extensions_offset(data, version)
    while offset + _EXTENSION.size <= len(data):
        kind, length = _EXTENSION.unpack_from(data, offset)
        offset += _EXTENSION.size
        if kind == _END:
            return b""
        if kind == wanted:
            return data[offset : offset + length]
        offset += (length + 7) // 8 * 8
    raise ValueError("the header extensions do not end")
