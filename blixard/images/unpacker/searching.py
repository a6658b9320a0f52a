"""Finds the single disk inside nested compression and archive layers, and extracts it. Blocking.

Names in an archive are never used as paths: all output goes to one open file.
"""

from __future__ import annotations

import errno
import io
import lzma
import os
import re
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from functools import partial
from typing import IO, NamedTuple, cast

from blixard.fileio.sparse import data_runs, write_all
from blixard.images.formats import containers
from blixard.images.formats.containers import SourceFormat
from blixard.images.unpacker.decompressing import (
    PIECE_BYTES,
    damaged_error,
    declared_size,
    decompress_file,
    decompress_streams,
)
from blixard.model.errors import BlixardError, invalid

LAYERS_MAX = 4
FILES_MAX = 200
"""An archive with more files is rejected, because it probably holds a file tree and not a disk.

A root file system can contain files that look like disks. Without this limit, such a file could be
imported by mistake.
"""

_NAMES_SHOWN = 5
_DISK_NAME = re.compile(
    r"\.(raw|img|dd|bin|iso|qcow2?|qed|vmdk|vdi|vhdx?|hdd)(\.(xz|gz|zst|bz2))?$", re.IGNORECASE
)
_SECONDARY_FILE_NAME = re.compile(r"\.(iso|bin)(\.\w+)?$", re.IGNORECASE)  # drivers, firmware


class FoundDisk(NamedTuple):
    """A disk, with its name in the archive and its enclosing layers, outermost first.

    If the disk can be read directly from the source file, it is not extracted. `extent` then holds
    its offset and length in that file.
    """

    name: str
    layers: tuple[SourceFormat, ...]
    extent: tuple[int, int] | None = None


class _LimitedStream:
    """A size-limited byte stream whose header can be inspected before reading."""

    def __init__(self, pieces: Iterator[bytes], limit: int) -> None:
        self._pieces = pieces
        self._remaining_bytes = limit
        self._buffer = bytearray()
        self._fill(containers.HEADER_BYTES)
        self.header = bytes(self._buffer[: containers.HEADER_BYTES])

    def read(self, count: int) -> bytes:
        """Read `count` bytes, or fewer at the end of the stream."""
        if not self._buffer:
            piece = self._next_piece()
            if len(piece) == count:  # the common case, which avoids two copies
                return piece
            self._buffer += piece
        self._fill(count)
        data = bytes(memoryview(self._buffer)[:count])
        del self._buffer[:count]
        return data

    def pieces(self) -> Iterator[bytes]:
        """Return an iterator over the remaining bytes."""
        return iter(partial(self.read, PIECE_BYTES), b"")

    def _fill(self, count: int) -> None:
        while len(self._buffer) < count and (piece := self._next_piece()):
            self._buffer += piece

    def _next_piece(self) -> bytes:
        piece = next(self._pieces, b"")
        self._remaining_bytes -= len(piece)
        if self._remaining_bytes < 0:
            raise _too_large_error()
        return piece


class DiskSearch:
    """The search for the disk in one source file.

    :param target: an empty file, open for writing.
    :param limit: the maximum unpacked size of any layer or archive member, in bytes.
    """

    def __init__(self, target: int, *, limit: int, declared_raw: bool) -> None:
        self._target = target
        self._limit = limit
        self._declared_raw = declared_raw
        self._found: FoundDisk | None = None
        self._names: list[str] = []
        self._rejection: BlixardError | None = None

    def extract(self, source: io.BufferedReader, form: SourceFormat) -> FoundDisk:
        """Find and extract the disk in a file of the given format.

        :raises BlixardError: INVALID_ARGUMENT if the file is damaged or does not contain exactly
            one disk.
        :raises OSError: on a file error; EFBIG if the size limit is exceeded.
        """
        fd = source.fileno()
        if form is SourceFormat.ZIP:
            self._search_zip(source)
        elif form is SourceFormat.TAR:
            self._search_tar(source, (form,))
        elif form in containers.COMPRESSED:
            size = os.fstat(fd).st_size
            self._check_size(
                declared_size(form, lambda offset, count: os.pread(fd, count, offset), size)
            )
            self._search(_LimitedStream(decompress_file(form, source), self._limit), None, (form,))
        else:
            self._search(self._open_stream(source), None, ())
        if self._found is not None:
            return self._found
        raise self._rejection or invalid(
            "source",
            "the archive contains no disk image; it contains "
            f"{_format_names(self._names) or 'nothing'}; a raw disk is recognised by its boot "
            "sector, or by a name that ends in .raw or .img",
        )

    def _search(
        self,
        content: _LimitedStream,
        name: str | None,
        layers: tuple[SourceFormat, ...],
        extent: tuple[int, int] | None = None,
    ) -> None:
        """Search a file recursively.

        :param name: the archive member's name, or None if the content is not in an archive. An
            archive member may be an unrelated file, but any other content must be a disk or contain
            a disk.
        """
        try:
            form = containers.recognise(content.header)
        except BlixardError as error:
            if self._declared_raw and (name is None or _DISK_NAME.search(name)):
                form = SourceFormat.RAW
            elif name is None:
                raise
            elif _DISK_NAME.search(name) and not content.header.startswith(
                containers.VMDK_DESCRIPTOR
            ):
                raise invalid(
                    "source", f"{_format_names([name])} in the archive: {error.message}"
                ) from None
            else:  # a text file, or a VMDK's text descriptor (the data may be another member)
                return
        if form in containers.COMPRESSED or form is SourceFormat.TAR:
            if len(layers) == LAYERS_MAX:
                raise invalid(
                    "source",
                    f"the file has more than {LAYERS_MAX} nested compression or archive layers",
                )
            if form is SourceFormat.TAR:
                self._search_tar(content, (*layers, form))
                for _ in content.pieces():  # read to the end to verify the outer layers' checksums
                    pass
            else:
                inner = _LimitedStream(decompress_streams(form, content.pieces()), self._limit)
                self._search(inner, name, (*layers, form))
        elif form is SourceFormat.ZIP:
            if name is None:
                raise invalid(
                    "source",
                    f"the file is a zip archive inside {layers[-1]}: extract the zip archive and "
                    "import it directly",
                )
        elif name is None or form is not SourceFormat.RAW or _is_raw_disk(name, content.header):
            in_place = extent if form in containers.CONVERTED else None
            self._extract_disk(content, FoundDisk(name or "", layers, in_place))

    def _extract_disk(self, content: _LimitedStream, disk: FoundDisk) -> None:
        if (other := self._found) is not None:
            is_secondary, is_other_secondary = (
                bool(_SECONDARY_FILE_NAME.search(d.name)) for d in (disk, other)
            )
            if is_secondary and not is_other_secondary:
                return
            if is_secondary == is_other_secondary and not is_secondary:
                raise _multiple_disks_error(other, disk)
            if is_secondary:
                # With two ISO or firmware files, it is unclear which file to import. The archive is
                # rejected unless a real disk is found later.
                self._rejection = _multiple_disks_error(other, disk)
                self._found = None
                return
        elif self._rejection is not None and _SECONDARY_FILE_NAME.search(disk.name):
            return
        self._found = disk
        os.ftruncate(self._target, 0)
        if disk.extent is not None:
            return
        offset = 0
        for piece in content.pieces():
            view = memoryview(piece)
            for start, stop in data_runs(view):
                write_all(self._target, view[start:stop], offset + start)
            offset += len(piece)
        os.ftruncate(self._target, offset)

    def _search_tar(
        self, source: io.BufferedReader | _LimitedStream, layers: tuple[SourceFormat, ...]
    ) -> None:
        file, is_file = cast(IO[bytes], source), not isinstance(source, _LimitedStream)
        try:
            with (
                tarfile.open(fileobj=file, mode="r:")
                if is_file
                else tarfile.open(fileobj=file, mode="r|", bufsize=PIECE_BYTES)
            ) as archive:
                for member in archive:
                    if member.isreg() and self._record_member(member.name, member.size):
                        opened = archive.extractfile(member)
                        assert opened is not None
                        is_contiguous = is_file and not member.issparse()
                        extent = (member.offset_data, member.size) if is_contiguous else None
                        self._search(self._open_stream(opened), member.name, layers, extent)
        except tarfile.TarError as error:
            raise damaged_error(SourceFormat.TAR) from error

    def _search_zip(self, source: io.BufferedReader) -> None:
        try:
            with zipfile.ZipFile(source) as archive:
                for member in archive.infolist():
                    if member.is_dir() or not self._record_member(
                        member.filename, member.file_size
                    ):
                        continue
                    if member.flag_bits & 1:
                        raise invalid(
                            "source", f"the zip archive is encrypted: {containers.UNPACK_HINT}"
                        )
                    with archive.open(member) as opened:
                        self._search(
                            self._open_stream(opened), member.filename, (SourceFormat.ZIP,)
                        )
        except NotImplementedError as error:  # Deflate64, which Windows uses for large files
            message = (
                "the zip archive uses a compression method that is not supported: "
                f"{containers.UNPACK_HINT}"
            )
            raise invalid("source", message) from error
        except (zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, ValueError) as error:
            raise damaged_error(SourceFormat.ZIP) from error

    def _record_member(self, name: str, size: int) -> bool:
        """Record an archive member; return False for empty files and macOS metadata files."""
        if name.rpartition("/")[2].startswith("._"):
            return False
        self._check_size(size)
        self._names.append(name)
        if len(self._names) > FILES_MAX:
            raise invalid(
                "source",
                f"the archive contains more than {FILES_MAX} files "
                f"({_format_names(self._names)}): a "
                "file tree, such as a container's root file system, is not a disk image",
            )
        return size > 0

    def _open_stream(self, file: IO[bytes]) -> _LimitedStream:
        return _LimitedStream(iter(partial(file.read, PIECE_BYTES), b""), self._limit)

    def _check_size(self, size: int) -> None:
        if size > self._limit:
            raise _too_large_error()


def _is_raw_disk(name: str, header: bytes) -> bool:
    return header[510:512] == b"\x55\xaa" or _DISK_NAME.search(name) is not None


def _multiple_disks_error(first: FoundDisk, other: FoundDisk) -> BlixardError:
    return invalid(
        "source",
        f"the archive contains several disks ({_format_names([first.name, other.name])}), but an "
        "image is a single disk: unpack the archive and import each disk, or import an OVA as a "
        "VM with `blixard vm import`",
    )


def _format_names(names: list[str]) -> str:
    shown = ", ".join(repr(name[-60:]) for name in names[:_NAMES_SHOWN])
    return shown + (", ..." if len(names) > _NAMES_SHOWN else "")


def _too_large_error() -> OSError:
    return OSError(errno.EFBIG, os.strerror(errno.EFBIG))
