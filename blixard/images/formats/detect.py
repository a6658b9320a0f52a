"""Detects and validates an image's format from the file's first bytes and length.

Only raw and qcow2 are stored. Other formats are rejected, and the error message shows a command
that converts the file. Content that contradicts the declared format is rejected too, for security:
a guest can write any bytes to the start of its raw disk, including a qcow2 header that names a
backing file. If such a file were accepted as raw, a later format probe could read it as qcow2 and
open the named backing file on the host.
"""

from __future__ import annotations

import msgspec

from blixard.fileio.qcow2 import MAGIC as QCOW2_MAGIC
from blixard.images.formats import qcow2
from blixard.model.errors import BlixardError, invalid
from blixard.model.image import ImageFormat

HEADER_BYTES = 4096
"""The number of leading bytes that `probe` needs. For a shorter file, pass the entire file."""

MAX_VIRTUAL_SIZE_BYTES = 16 * 2**40

SECTOR_BYTES = 512


class FormatInfo(msgspec.Struct, frozen=True, kw_only=True):
    """An image's format and the size in bytes of the disk that a guest sees."""

    format: ImageFormat
    virtual_size_bytes: int


class _UnsupportedFormat(msgspec.Struct, frozen=True):
    """A recognised format that is not stored, with its magic number and conversion advice."""

    offset: int
    magic: bytes
    name: str
    remedy: str


def _convert_hint(driver: str) -> str:
    return f"convert it: qemu-img convert -f {driver} -O qcow2 SOURCE TARGET.qcow2"


def _decompress_hint(command: str) -> str:
    return (
        f"decompress it ({command}); to keep it small: "
        "qemu-img convert -c -O qcow2 DECOMPRESSED TARGET.qcow2"
    )


# Disk image magics as in the `bdrv_probe` functions of QEMU's block drivers; compression magics
# from RFC 1952 (gzip), RFC 8878 (zstd), the xz and LZ4 frame specifications and bzip2's source.
_UNSUPPORTED_FORMATS = (
    _UnsupportedFormat(0, b"QFI\xfb\x00\x00\x00\x01", "qcow (version 1)", _convert_hint("qcow")),
    _UnsupportedFormat(0, b"KDMV", "VMDK", _convert_hint("vmdk")),
    _UnsupportedFormat(0, b"COWD", "VMDK", _convert_hint("vmdk")),
    _UnsupportedFormat(0, b"# Disk DescriptorFile", "VMDK", _convert_hint("vmdk")),
    _UnsupportedFormat(64, b"\x7f\x10\xda\xbe", "VDI", _convert_hint("vdi")),
    _UnsupportedFormat(0, b"vhdxfile", "VHDX", _convert_hint("vhdx")),
    _UnsupportedFormat(0, b"conectix", "VHD", _convert_hint("vpc")),
    _UnsupportedFormat(0, b"QED\x00", "QED", _convert_hint("qed")),
    _UnsupportedFormat(0, b"WithoutFreeSpace", "Parallels", _convert_hint("parallels")),
    _UnsupportedFormat(0, b"WithouFreSpacExt", "Parallels", _convert_hint("parallels")),
    _UnsupportedFormat(0, b"\x1f\x8b\x08", "gzip-compressed", _decompress_hint("gunzip SOURCE")),
    _UnsupportedFormat(0, b"\xfd7zXZ\x00", "xz-compressed", _decompress_hint("unxz SOURCE")),
    _UnsupportedFormat(
        0, b"\x28\xb5\x2f\xfd", "zstd-compressed", _decompress_hint("unzstd SOURCE")
    ),
    _UnsupportedFormat(0, b"\x04\x22\x4d\x18", "LZ4-compressed", _decompress_hint("unlz4 SOURCE")),
    _UnsupportedFormat(0, b"BZh", "bzip2-compressed", _decompress_hint("bunzip2 SOURCE")),
)


def parse_declared_format(declared: str) -> ImageFormat | None:
    """Parse the format in a request: ``raw``, ``qcow2``, or ``""`` (None) to detect the format.

    :raises BlixardError: INVALID_ARGUMENT, field ``format``, for any other value.
    """
    if not declared:
        return None
    try:
        return ImageFormat(declared)
    except ValueError:
        known = ", ".join(known.value for known in ImageFormat)
        raise invalid("format", f"{declared!r} is not one of {known}") from None


def probe(
    header: bytes,
    size: int,
    *,
    declared: str = "",
    max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
) -> FormatInfo:
    """Validate an image and return its format and virtual size.

    :param header: the first ``min(size, HEADER_BYTES)`` bytes of the file.
    :param size: the file's length in bytes.
    :param declared: ``raw``, ``qcow2``, or ``""`` to detect the format from the content.
    :raises BlixardError: INVALID_ARGUMENT; field ``format`` if the format is unsupported or differs
        from the declared format, field ``source`` if the content is damaged, refers to other files,
        or describes a disk that is empty or too large.
    """
    declared_format = parse_declared_format(declared)
    if header.startswith(QCOW2_MAGIC) and not header.startswith(_UNSUPPORTED_FORMATS[0].magic):
        if declared_format is ImageFormat.RAW:
            raise invalid(
                "format",
                "the declared format is raw, but the content is a qcow2 image; declare qcow2, or "
                "convert it to raw: qemu-img convert -f qcow2 -O raw SOURCE TARGET.raw",
            )
        format_, virtual_size = ImageFormat.QCOW2, _qcow2_size(header, size)
    else:
        _reject_unsupported(header)
        if declared_format is ImageFormat.QCOW2:
            raise invalid(
                "format",
                f"the declared format is qcow2, but the content begins with {header[:4].hex()!r}",
            )
        # QEMU pads a raw file with zeros to a multiple of the sector size.
        format_, virtual_size = ImageFormat.RAW, -(-size // SECTOR_BYTES) * SECTOR_BYTES
    check_virtual_size(virtual_size, max_virtual_size_bytes)
    return FormatInfo(format=format_, virtual_size_bytes=virtual_size)


def check_virtual_size(virtual_size: int, max_virtual_size_bytes: int) -> None:
    """Raise INVALID_ARGUMENT, field ``source``, if the disk is empty or too large."""
    if virtual_size <= 0:
        raise invalid("source", "the image describes an empty disk: its virtual size is 0 bytes")
    if virtual_size > max_virtual_size_bytes:
        raise invalid(
            "source",
            f"the virtual size of {virtual_size} bytes exceeds the limit of "
            f"{max_virtual_size_bytes} bytes",
        )


def _qcow2_size(header: bytes, size: int) -> int:
    parsed = qcow2.validate_header(header)
    qcow2.check_contained(parsed, size)
    # QEMU rounds the size of a qcow2 disk down to a multiple of the sector size.
    return parsed.size_bytes // SECTOR_BYTES * SECTOR_BYTES


def apparent_format(header: bytes) -> str:
    """Return the name of the format that `probe` detects in `header`, or '' for raw."""
    known = (
        form.name for form in _UNSUPPORTED_FORMATS if header.startswith(form.magic, form.offset)
    )
    return next(known, ImageFormat.QCOW2.value if header.startswith(QCOW2_MAGIC) else "")


def _reject_unsupported(header: bytes) -> None:
    for foreign in _UNSUPPORTED_FORMATS:
        if header.startswith(foreign.magic, foreign.offset):
            raise _unsupported_error(foreign)


def _unsupported_error(foreign: _UnsupportedFormat) -> BlixardError:
    return invalid(
        "format",
        f"the content is {foreign.name}, but only raw and qcow2 can be stored: {foreign.remedy}",
    )
