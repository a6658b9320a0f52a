"""Recognises the disk, compression or archive format of an import source. No I/O.

A raw disk can begin with any bytes, so only content that is known not to be a disk is rejected.
This module classifies the files that users supply. `blixard.images.formats.detect` validates the
stored images, during and after their import.
"""

from __future__ import annotations

import re
from enum import StrEnum

from blixard.model.errors import BlixardError, invalid

HEADER_BYTES = 4096
"""The number of leading bytes that `recognise` needs."""


class Form(StrEnum):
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


STORED = frozenset({Form.RAW, Form.QCOW2})
CONVERTED = frozenset({Form.VMDK, Form.VDI, Form.VHD, Form.VHDX})
COMPRESSED = frozenset({Form.XZ, Form.GZIP, Form.ZSTD, Form.BZIP2})
ARCHIVES = frozenset({Form.TAR, Form.ZIP})

DESCRIPTOR = b"# Disk DescriptorFile"
UNPACK = "unpack it, and import the disk that it contains"
FLATTEN = (
    "merge the files into one, in the directory that holds all of them: qemu-img convert -O qcow2 "
    "SOURCE TARGET.qcow2"
)

_MAGIC = (
    (Form.QCOW2, rb"QFI\xfb"),
    (Form.VMDK, rb"KDMV"),
    (Form.VDI, rb".{64}\x7f\x10\xda\xbe"),
    (Form.VHD, rb"conectix"),
    (Form.VHDX, rb"vhdxfile"),
    (Form.XZ, rb"\xfd7zXZ\x00"),
    (Form.GZIP, rb"\x1f\x8b\x08"),
    (Form.ZSTD, rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18\x04\0\0\0"),  # or pzstd's skippable frame
    (Form.BZIP2, rb"BZh[1-9]"),
    (Form.TAR, rb".{257}ustar(\x0000|  \0)"),
    (Form.ZIP, rb"PK(\x03\x04|\x05\x06)"),
)

_UNLOCK = (
    "qemu-img convert --object secret,id=key,file=PASSWORD_FILE "
    "--image-opts driver=luks,file.filename=SOURCE,key-secret=key -O qcow2 TARGET.qcow2"
)
_AS_IT_IS = "if the guest unlocks the volume itself, import it with --format raw"
_OTHER_FILES = (
    (rb"LUKS\xba\xbe\0\x01", f"an encrypted LUKS volume: {_AS_IT_IS}, or decrypt it: {_UNLOCK}"),
    (rb"LUKS\xba\xbe", f"an encrypted LUKS2 volume: {_AS_IT_IS}"),
    (DESCRIPTOR, f"a VMDK descriptor, which only names the disk's files; {FLATTEN}"),
    (rb"COWD", f"a snapshot delta VMDK, not a complete disk; {FLATTEN}"),
    (rb"7z\xbc\xaf\x27\x1c", f"a 7z archive, which is not supported: {UNPACK}"),
    (rb"Rar!\x1a\x07", f"a RAR archive, which is not supported: {UNPACK}"),
    (rb"\x04\x22\x4d\x18", f"LZ4-compressed, which is not supported: {UNPACK}"),
    (rb"VMA\0\0\0\0\x01", f"a Proxmox backup (VMA), which is not supported: {UNPACK}"),
    (rb"%PDF-", "a PDF document, not a disk image"),
)  # fmt: skip

_ADDRESS = "check that the URL points directly to the file and does not require a login"
_PROLOGUE = r"(<\?xml[^>]*>\s*)?(<!--(?:(?!-->).)*-->\s*)*"
_TEXTS = (
    (
        _PROLOGUE + r"<(!doctype\s+html|html|head|body|title|meta|script|h1)\b",
        f"an HTML page, not a disk image: {_ADDRESS}",
    ),
    (
        _PROLOGUE + r"<(\w+:)?Envelope\b[^>]*ovf",
        "an OVF description, not a disk image: import the disk file that it names, or import the "
        "complete VM with `blixard vm import`",
    ),
    (r"<\?xml\s|<Error>", f"an XML document, not a disk image: {_ADDRESS}"),
    (r'\{\s*"[^"\n]*"\s*:', f"a JSON document, not a disk image: {_ADDRESS}"),
    (
        r"([45]\d\d:? )?(Not Found|Forbidden|Unauthorized|Access Denied)\b",
        f"a server's error message, not a disk image: {_ADDRESS}",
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


def recognise(header: bytes, *, declared_raw: bool = False) -> Form:
    """Return the format of the file that begins with `header`.

    :param header: the first `HEADER_BYTES` of the file, or all of a shorter file.
    :param declared_raw: the user declared a raw disk. Archives and content that is not a disk then
        count as raw too, because programs use such disks to pass data to guests.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, if the content is known not to be a
        usable disk.
    """
    for form, magic in _MAGIC:
        if re.match(magic, header, re.DOTALL):
            return Form.RAW if declared_raw and form in ARCHIVES else form
    if declared_raw:
        return Form.RAW
    for magic, description in _OTHER_FILES:
        if re.match(magic, header):
            raise _is(description)
    wide = header.startswith((b"\xff\xfe", b"\xfe\xff"))  # PowerShell saves web pages as UTF-16
    text = header.decode("utf-16" if wide else "utf-8-sig", "replace").lstrip()
    if not _BINARY.search(text):
        for pattern, description in _TEXTS:
            if re.match(pattern, text, re.DOTALL | re.IGNORECASE):
                raise _is(description)
    return Form.RAW


def _is(what: str) -> BlixardError:
    return invalid("source", f"the content is {what}")
