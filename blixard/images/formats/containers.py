"""Recognises the disk, compression or archive format of an import source. No I/O.

A raw disk can begin with any bytes, so unrecognised content counts as raw. Content is rejected only
if it is known not to be a disk. This module classifies the files that users supply.
`blixard.images.formats.detect` then validates the raw or qcow2 image that results from the import.
"""

from __future__ import annotations

import re
from enum import StrEnum

from blixard.model.errors import BlixardError, invalid

HEADER_BYTES = 4096
"""The number of leading bytes that `recognise` needs."""


class SourceFormat(StrEnum):
    """The outermost format of a file."""

    RAW = "raw"
    QCOW2 = "qcow2"
    VMDK = "vmdk"
    VDI = "vdi"
    VHD = "vhd"
    VHDX = "vhdx"
    XZ = "xz"
    GZIP = "gzip"
    ZSTD = "zstd"
    BZIP2 = "bzip2"
    TAR = "tar"
    ZIP = "zip"


STORED = frozenset({SourceFormat.RAW, SourceFormat.QCOW2})
CONVERTED = frozenset({SourceFormat.VMDK, SourceFormat.VDI, SourceFormat.VHD, SourceFormat.VHDX})
COMPRESSED = frozenset({SourceFormat.XZ, SourceFormat.GZIP, SourceFormat.ZSTD, SourceFormat.BZIP2})
ARCHIVES = frozenset({SourceFormat.TAR, SourceFormat.ZIP})

VMDK_DESCRIPTOR = b"# Disk DescriptorFile"
UNPACK_HINT = "unpack it, and import the disk that it contains"
FLATTEN_HINT = (
    "merge the files into one, in the directory that holds all of them: qemu-img convert -O qcow2 "
    "SOURCE TARGET.qcow2"
)

_MAGIC = (
    (SourceFormat.QCOW2, rb"QFI\xfb"),
    (SourceFormat.VMDK, rb"KDMV"),
    (SourceFormat.VDI, rb".{64}\x7f\x10\xda\xbe"),
    (SourceFormat.VHD, rb"conectix"),
    (SourceFormat.VHDX, rb"vhdxfile"),
    (SourceFormat.XZ, rb"\xfd7zXZ\x00"),
    (SourceFormat.GZIP, rb"\x1f\x8b\x08"),
    (
        SourceFormat.ZSTD,
        rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18\x04\0\0\0",
    ),  # the second pattern is the skippable frame that pzstd writes first
    (SourceFormat.BZIP2, rb"BZh[1-9]"),
    (SourceFormat.TAR, rb".{257}ustar(\x0000|  \0)"),
    (SourceFormat.ZIP, rb"PK(\x03\x04|\x05\x06)"),
)

_DECRYPT_COMMAND = (
    "qemu-img convert --object secret,id=key,file=PASSWORD_FILE "
    "--image-opts driver=luks,file.filename=SOURCE,key-secret=key -O qcow2 TARGET.qcow2"
)
_IMPORT_RAW_HINT = "if the guest unlocks the volume itself, import it with --format raw"
_REJECTED_FILES = (
    (rb"LUKS\xba\xbe\0\x01",
     f"an encrypted LUKS volume: {_IMPORT_RAW_HINT}, or decrypt it: {_DECRYPT_COMMAND}"),
    (rb"LUKS\xba\xbe", f"an encrypted LUKS2 volume: {_IMPORT_RAW_HINT}"),
    (VMDK_DESCRIPTOR, f"a VMDK descriptor, which only names the disk's files; {FLATTEN_HINT}"),
    (rb"COWD", f"a snapshot delta VMDK, not a complete disk; {FLATTEN_HINT}"),
    (rb"7z\xbc\xaf\x27\x1c", f"a 7z archive, which is not supported: {UNPACK_HINT}"),
    (rb"Rar!\x1a\x07", f"a RAR archive, which is not supported: {UNPACK_HINT}"),
    (rb"\x04\x22\x4d\x18", f"LZ4-compressed, which is not supported: {UNPACK_HINT}"),
    (rb"VMA\0\0\0\0\x01", f"a Proxmox backup (VMA), which is not supported: {UNPACK_HINT}"),
    (rb"%PDF-", "a PDF document, not a disk image"),
)  # fmt: skip

_CHECK_URL_HINT = "check that the URL points directly to the file and does not require a login"
_PROLOGUE = r"(<\?xml[^>]*>\s*)?(<!--(?:(?!-->).)*-->\s*)*"
_REJECTED_TEXTS = (
    (
        _PROLOGUE + r"<(!doctype\s+html|html|head|body|title|meta|script|h1)\b",
        f"an HTML page, not a disk image: {_CHECK_URL_HINT}",
    ),
    (
        _PROLOGUE + r"<(\w+:)?Envelope\b[^>]*ovf",
        "an OVF description, not a disk image: import the disk file that it names, or import the "
        "complete VM with `blixard vm import`",
    ),
    (r"<\?xml\s|<Error>", f"an XML document, not a disk image: {_CHECK_URL_HINT}"),
    (r'\{\s*"[^"\n]*"\s*:', f"a JSON document, not a disk image: {_CHECK_URL_HINT}"),
    (
        r"([45]\d\d:? )?(Not Found|Forbidden|Unauthorized|Access Denied)\b",
        f"a server's error message, not a disk image: {_CHECK_URL_HINT}",
    ),
    (
        r"version https://git-lfs",
        "a Git LFS pointer, not a disk image: download the file that it points to",
    ),
    (
        r"[0-9a-f]{32,128} [ *]\S|SHA\d+ ?\(.*\) ?= |-----BEGIN PGP ",
        "a checksum list or a signature, not a disk image: import the file that it refers to",
    ),
)
_BINARY = re.compile(r"[\x00-\x08\x0e-\x1a]")


def recognise(header: bytes, *, declared_raw: bool = False) -> SourceFormat:
    """Return the format of the file that begins with `header`.

    :param header: the first `HEADER_BYTES` of the file, or all of a shorter file.
    :param declared_raw: whether the user declared the file to be a raw disk. If so, archives and
        other non-disk content count as raw too, because some tools attach such files as disks to
        pass data to guests.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, if the content is known not to be a
        usable disk.
    """
    for form, magic in _MAGIC:
        if re.match(magic, header, re.DOTALL):
            return SourceFormat.RAW if declared_raw and form in ARCHIVES else form
    if declared_raw:
        return SourceFormat.RAW
    for magic, description in _REJECTED_FILES:
        if re.match(magic, header):
            raise _content_error(description)
    is_utf16 = header.startswith((b"\xff\xfe", b"\xfe\xff"))  # PowerShell saves web pages as UTF-16
    text = header.decode("utf-16" if is_utf16 else "utf-8-sig", "replace").lstrip()
    if not _BINARY.search(text):
        for pattern, description in _REJECTED_TEXTS:
            if re.match(pattern, text, re.DOTALL | re.IGNORECASE):
                raise _content_error(description)
    return SourceFormat.RAW


def _content_error(description: str) -> BlixardError:
    return invalid("source", f"the content is {description}")
