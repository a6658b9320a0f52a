"""Parses the headers of a tar archive in ustar, GNU or PAX format, without I/O.

During a VM import, the client reads an archive from a seekable file, and the daemon from a stream.
Both use this parser, so they accept the same archives. Source: pax(1) in POSIX.1-2017, "pax
Interchange Format".
"""

from __future__ import annotations

import tarfile
from collections.abc import Callable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from blixard.foreign_vms.machine import base_name, sanitize
from blixard.model.errors import BlixardError
from blixard.model.formats.vm_archive import BLOCK_BYTES, padding, refused

MEMBERS_MAX = 4096
_EXTENSION_BYTES_MAX = 1 << 20
_EXTENSIONS_BYTES_MAX = 16 << 20
_NAME_BYTES_MAX = 4096
_PAX = (tarfile.XHDTYPE, tarfile.SOLARIS_XHDTYPE)
_EXTENSIONS = (*_PAX, tarfile.XGLTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK)


class Kind(Enum):
    """What to do with the bytes that follow a header."""

    FILE = auto()  # the bytes are a file's content
    EXTENSION = auto()  # pass the bytes to `HeaderParser.add_extension`
    OTHER = auto()  # skip the bytes


class Entry(NamedTuple):
    """A header, and the number of bytes that follow it before the padding."""

    kind: Kind
    name: str
    size: int


class Member(NamedTuple):
    """A file in an archive, and where its content is."""

    name: str
    offset: int
    size: int


class HeaderParser:
    """Parses the headers of one archive in order. Methods raise INVALID_ARGUMENT."""

    def __init__(self) -> None:
        self._members = 0
        self._extension_bytes = 0
        self._extension_type = b""
        self._pending: dict[bytes, bytes] = {}

    def parse(self, block: bytes) -> Entry:
        """Return the entry that a header block describes."""
        try:
            header = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
        except tarfile.HeaderError as error:
            raise refused(f"is not a tar archive, or is damaged ({error})") from error
        if header.size < 0:
            raise refused(f"contains {sanitize(header.name)} with a negative size")
        if header.type in _EXTENSIONS:
            self._extension_type = header.type
            self._extension_bytes += len(block) + header.size
            if header.size > _EXTENSION_BYTES_MAX or self._extension_bytes > _EXTENSIONS_BYTES_MAX:
                raise refused(
                    "has extended headers that are too long: create it with --format=ustar"
                )
            return Entry(Kind.EXTENSION, "an extended header", header.size)
        self._members += 1
        if self._members > MEMBERS_MAX:
            raise refused(f"has more than {MEMBERS_MAX} members: include only the VM's files")
        pending, self._pending = self._pending, {}
        name = pending.get(b"path", b"").decode("utf-8", "surrogateescape") or header.name
        if header.issparse() or any(key.startswith(b"GNU.sparse.") for key in pending):
            raise refused(f"contains {sanitize(name)} as a sparse member: run tar without --sparse")
        size = _parse_decimal(pending[b"size"]) if b"size" in pending else header.size
        if header.isdir() or header.issym() or header.islnk() or header.isdev():
            return Entry(Kind.OTHER, name, 0)
        is_file = header.isreg() and not base_name(name).startswith("._")  # macOS metadata
        return Entry(Kind.FILE if is_file else Kind.OTHER, name, size)

    def add_extension(self, data: bytes) -> None:
        """Record the content of an extended header, which describes the next entry."""
        if self._extension_type == tarfile.GNUTYPE_LONGNAME:
            self._pending[b"path"] = data.partition(b"\0")[0]
        elif self._extension_type in _PAX:
            self._pending |= _pax_records(data)
        if (length := len(self._pending.get(b"path", b""))) > _NAME_BYTES_MAX:
            raise refused(f"contains a file name that is too long ({length} bytes)")


def members(read: Callable[[int, int], bytes], size: int) -> Iterator[Member]:
    """Yield the files of an archive of `size` bytes, without reading their content.

    :param read: ``read(offset, length)`` returns bytes of the archive.
    :raises BlixardError: INVALID_ARGUMENT if the archive is malformed or truncated. A truncated
        member is yielded before the error is raised.
    """
    parser, offset = HeaderParser(), 0
    while offset < size and any(block := read(offset, BLOCK_BYTES)):
        if len(block) < BLOCK_BYTES:
            raise truncated_error(size, "a header")
        entry = parser.parse(block)
        offset += BLOCK_BYTES
        if entry.kind is Kind.FILE:
            yield Member(entry.name, offset, entry.size)
        if offset + entry.size > size:
            raise truncated_error(size, entry.name)
        if entry.kind is Kind.EXTENSION:
            parser.add_extension(read(offset, entry.size))
        offset += entry.size + padding(entry.size)


def first_member_name(start: bytes) -> str | None:
    """Return the name in the first header, given a file's first bytes; None if it is not tar."""
    try:
        return tarfile.TarInfo.frombuf(start[:BLOCK_BYTES], "utf-8", "surrogateescape").name
    except tarfile.HeaderError:
        return None


def truncated_error(size: int, name: str) -> BlixardError:
    """Return the error for an archive that ends inside a member."""
    return refused(f"is truncated: it ends after {size} bytes, in {sanitize(name)}")


def _pax_records(data: bytes) -> dict[bytes, bytes]:
    """Parse records of the form ``LENGTH KEY=VALUE``, where LENGTH counts the whole line."""
    records, start = {}, 0
    while start < len(data) and data[start]:
        digits = data[start : start + 21].partition(b" ")[0]
        end = start + _parse_decimal(digits)
        if not start + len(digits) + 1 < end <= len(data):
            raise refused("is damaged: an extended header has a record of the wrong length")
        key, _, value = data[start + len(digits) + 1 : end - 1].partition(b"=")
        records[key] = value
        start = end
    return records


def _parse_decimal(digits: bytes) -> int:
    if not (digits.isdigit() and len(digits) <= 20):
        raise refused("is damaged: an extended header has an invalid number")
    return int(digits)
