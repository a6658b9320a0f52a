"""Validates another hypervisor's disk before qemu-img reads it. Does no I/O of its own.

qemu-img follows file names inside a VMDK, treats a differencing VHD as a complete disk, and reads
zeros past the end of a truncated file. Each case would silently produce a wrong disk.

Sources: VMware's Virtual Disk Format 5.0, Microsoft's Virtual Hard Disk Image Format
Specification, and QEMU's ``block/vdi.c``.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable

from blixard.images.formats.containers import FLATTEN_HINT, SourceFormat
from blixard.model.errors import BlixardError, invalid

ReadFunction = Callable[[int, int], bytes]
"""Reads bytes, given an offset and a count. Returns fewer bytes at the end of the file."""

SECTOR_BYTES = 512
_DESCRIPTOR_BYTES_MAX = 1 << 20

_VMDK = struct.Struct("<12xQ8xQQ")  # capacity, descriptor offset, descriptor length (in sectors)
_TABLES_OFFSET, _TABLES_AT_END = slice(56, 64), b"\xff" * 8  # gdOffset, GD_AT_END
_VDI = struct.Struct("<76xI264xI28xI8xI")  # type, offset of data, block size, blocks allocated
_VHD = struct.Struct(">8s40xQ4xI")  # cookie, current size, type
_VHD_FIXED, _VHD_DYNAMIC = 2, 3
_VDI_STANDALONE_TYPES = (1, 2)  # dynamic, fixed

_MERGE_HINT = "export or clone the disk to a single file with its hypervisor, and import that file"


def is_fixed_vhd(last_sector: bytes, size: int) -> bool:
    """Return whether a file is a fixed VHD: raw disk content followed by a VHD footer."""
    if len(last_sector) < SECTOR_BYTES:
        return False
    return _VHD.unpack_from(last_sector) == (b"conectix", size - SECTOR_BYTES, _VHD_FIXED)


def check_standalone(form: SourceFormat, read: ReadFunction, size: int) -> None:
    """Check that a file of ``size`` bytes holds a complete disk and needs no other file.

    :raises BlixardError: INVALID_ARGUMENT, field ``source``.
    """
    header = read(0, SECTOR_BYTES)
    if len(header) < SECTOR_BYTES:
        raise truncated_error(form)
    if form is SourceFormat.VMDK:
        _check_vmdk(header, read, size)
    elif form is SourceFormat.VDI:
        kind, data_offset, block_bytes, blocks = _VDI.unpack_from(header)
        if kind not in _VDI_STANDALONE_TYPES:
            raise _differencing_disk_error(form, _MERGE_HINT)
        if data_offset + blocks * block_bytes > size:
            raise truncated_error(form)
    elif form is SourceFormat.VHD:
        if _VHD.unpack_from(header)[2] != _VHD_DYNAMIC:
            raise _differencing_disk_error(form, _MERGE_HINT)
        # Virtual PC before 2004 wrote a footer of 511 bytes.
        if b"conectix" not in read(size - SECTOR_BYTES, 9) or size == SECTOR_BYTES:
            raise truncated_error(form)


def vmdk_capacity(header: bytes) -> int:
    """Return the size in bytes of the disk in a VMDK that passed `check_standalone`."""
    return int(_VMDK.unpack_from(header)[0]) * SECTOR_BYTES


def truncated_error(form: SourceFormat) -> BlixardError:
    """Return the error for a truncated file."""
    return invalid(
        "source", f"the {form.name} file is damaged or truncated: download or copy it again"
    )


def _check_vmdk(header: bytes, read: ReadFunction, size: int) -> None:
    capacity, offset, length = (sectors * SECTOR_BYTES for sectors in _VMDK.unpack_from(header))
    if offset > size:
        raise truncated_error(SourceFormat.VMDK)
    descriptor = read(offset, min(length, _DESCRIPTOR_BYTES_MAX)) if offset else b""
    # The descriptor is the VMDK's embedded text metadata. If the header's capacity is 0, QEMU opens
    # whatever files that text names.
    is_single_file = re.search(
        rb'createType\s*=\s*"(monolithicSparse|streamOptimized)"', descriptor
    )
    if not capacity or not is_single_file:
        raise invalid(
            "source", f"the VMDK is only one of the files of a split disk; {FLATTEN_HINT}"
        )
    # A streamOptimized VMDK from VMware ends with its tables, followed by an end marker of zeros.
    if header[_TABLES_OFFSET] == _TABLES_AT_END and any(read(size - SECTOR_BYTES, 16)):
        raise truncated_error(SourceFormat.VMDK)
    if re.search(rb"parentFileNameHint|parentCID\s*=\s*(?!\s|(?i:f{8}))", descriptor):
        raise _differencing_disk_error(SourceFormat.VMDK, FLATTEN_HINT)


def _differencing_disk_error(form: SourceFormat, remedy: str) -> BlixardError:
    return invalid(
        "source",
        f"the {form.name} contains only the changes since a snapshot, not a complete disk; "
        f"{remedy}",
    )
