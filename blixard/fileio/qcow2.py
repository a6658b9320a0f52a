"""Parses the header of a qcow2 file of version 2 or 3, without opening the image in QEMU.

Source: QEMU, docs/interop/qcow2.txt. All integers are big-endian. Reading the header takes no
image lock, so it also works while a guest runs on the file.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

import msgspec

MAGIC = b"QFI\xfb"
# The default size of a qcow2 cluster. The first cluster holds the header, its extensions and the
# backing file name.
HEADER_READ_BYTES = 65536
MAX_NAME_BYTES = 1023
V2_HEADER_BYTES = 72
V3_HEADER_BYTES = 104

# The bits of `Qcow2Header.incompatible_features`.
DIRTY, CORRUPT, EXTERNAL_DATA, COMPRESSION_TYPE, EXTENDED_L2 = (1 << bit for bit in range(5))

_FIELDS = struct.Struct(">4sIQIIQIIQQIIQQQQIIB")
_EXTENSION = struct.Struct(">II")
_END, _BACKING_FORMAT, _BITMAPS = 0, 0xE2792ACA, 0x23852875
_BITMAPS_FIELDS = struct.Struct(">I4xQQ")  # bitmap count, directory length, directory offset
_AUTOCLEAR, _AUTOCLEAR_OFFSET = struct.Struct(">Q"), 88
_BITMAPS_VALID = 1  # a bit of `Qcow2Header.autoclear_features`


class Qcow2Header(msgspec.Struct, frozen=True):
    """The fields of a header, in file order. Offsets and lengths are in bytes.

    `size_bytes` is the virtual size. A field is 0 if it does not exist in the header's qcow2
    version. Only `parse_header` sets `backing_path` and `backing_format`. Both are '' if there is
    no backing file.
    """

    magic: bytes
    version: int
    backing_offset: int
    backing_length: int
    cluster_bits: int
    size_bytes: int
    crypt_method: int
    l1_entries: int
    l1_offset: int
    refcount_table_offset: int
    refcount_table_clusters: int
    snapshots: int
    snapshots_offset: int
    incompatible_features: int
    compatible_features: int
    autoclear_features: int
    refcount_order: int
    header_length: int
    compression_type: int
    backing_path: str = ""
    backing_format: str = ""

    @property
    def extended_l2(self) -> bool:
        """Whether L2 entries have 16 bytes instead of 8."""
        return bool(self.incompatible_features & EXTENDED_L2)

    @property
    def l2_entry_bytes(self) -> int:
        """The size of an L2 entry, which describes one cluster."""
        return 16 if self.extended_l2 else 8

    @property
    def is_marked_corrupt(self) -> bool:
        """Whether the corrupt flag is set, which makes QEMU refuse writes."""
        return bool(self.incompatible_features & CORRUPT)


def decode_fields(data: bytes) -> Qcow2Header:
    """Decode the fixed fields at the start of `data`, without validation. Missing bytes are 0."""

    def first(length: int) -> Qcow2Header:
        return Qcow2Header(*_FIELDS.unpack(data[:length].ljust(_FIELDS.size, b"\0")))

    header = first(_FIELDS.size)
    # If the header is shorter than `_FIELDS`, the remaining bytes belong to header extensions.
    # Decode again without those bytes, so that they are not mistaken for fields.
    if header.version < 3:
        return first(V2_HEADER_BYTES)
    return header if header.header_length > V3_HEADER_BYTES else first(V3_HEADER_BYTES)


def parse_header(data: bytes) -> Qcow2Header:
    """Parse the header at the start of ``data``. Raises ValueError describing any defect."""
    header = decode_fields(data)
    if len(data) < V2_HEADER_BYTES or header.magic != MAGIC:
        raise ValueError("not a qcow2 image")
    if (version := header.version) not in (2, 3):
        raise ValueError(f"qcow2 version {version} is not supported")
    name_end = header.backing_offset + header.backing_length
    if header.backing_length > MAX_NAME_BYTES or name_end > len(data):
        raise ValueError("the backing file name lies outside the header")
    if version == 3 and len(data) < V3_HEADER_BYTES:
        raise ValueError("the header is truncated")
    backing = data[header.backing_offset : name_end] if header.backing_offset else b""
    return msgspec.structs.replace(
        header,
        backing_path=backing.decode("utf-8", "surrogateescape"),
        backing_format=_extension(data, header, _BACKING_FORMAT).decode("ascii", "replace"),
    )


def bitmap_directory(data: bytes) -> tuple[int, int, int]:
    """Return the bitmap count, and the offset and length of the bitmap directory.

    The count is 0 if a program without bitmap support has written to the file. Such a program
    clears an autoclear bit, which invalidates the bitmaps. Raises ValueError for a malformed
    header.
    """
    header = parse_header(data)
    extension = _extension(data, header, _BITMAPS)
    if len(extension) != _BITMAPS_FIELDS.size or not header.autoclear_features & _BITMAPS_VALID:
        return 0, 0, 0
    count, length, offset = _BITMAPS_FIELDS.unpack(extension)
    return count, offset, length


def without_bitmaps(data: bytes) -> bytes:
    """Return the start of a file without its bitmap extension. Raises ValueError."""
    header, changed = parse_header(data), bytearray(data)
    extensions = dict(_extensions(data, header))
    if (bitmaps := extensions.get(_BITMAPS)) is not None:
        start, end = bitmaps.start - _EXTENSION.size, extensions[_END].start
        changed[start:end] = data[bitmaps.stop : end].ljust(end - start, b"\0")
        _AUTOCLEAR.pack_into(
            changed, _AUTOCLEAR_OFFSET, header.autoclear_features & ~_BITMAPS_VALID
        )
    return bytes(changed)


def _extension(data: bytes, header: Qcow2Header, wanted: int) -> bytes:
    return next((data[part] for kind, part in _extensions(data, header) if kind == wanted), b"")


def _extensions(data: bytes, header: Qcow2Header) -> Iterator[tuple[int, slice]]:
    """Yield the type of each extension and the position of its data, up to the end marker."""
    offset = V2_HEADER_BYTES if header.version == 2 else header.header_length
    while offset + _EXTENSION.size <= len(data):
        kind, length = _EXTENSION.unpack_from(data, offset)
        offset += _EXTENSION.size
        yield kind, slice(offset, offset + length)
        if kind == _END:
            return
        offset += (length + 7) // 8 * 8
    raise ValueError("the header extensions have no end marker")
