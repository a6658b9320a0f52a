"""Turns a compressed tar archive or a zip archive into a plain tar archive. Blocking."""

from __future__ import annotations

import errno
import lzma
import os
import zipfile
import zlib
from collections.abc import Iterator
from functools import partial
from typing import IO

from blixard.fileio.sparse import data_runs, write_all
from blixard.foreign_vms.tar_headers import first_member_name
from blixard.images.formats.containers import SourceFormat
from blixard.images.unpacker.decompressing import PIECE_BYTES, damaged_error, decompress_file
from blixard.model.errors import invalid
from blixard.model.formats import vm_archive

_UNPACK_HINT = "unpack it, and import the .ova or .ovf file that it contains"


def write_tar(source: IO[bytes], form: SourceFormat, target: int, limit: int) -> None:
    """Write the archive into the empty file `target`, with holes for zeros.

    If the decompressed data turns out not to be a tar archive, only the beginning of the data is
    written. That is enough for the caller to identify the format.

    :raises BlixardError: INVALID_ARGUMENT if the source is damaged.
    :raises OSError: on a file error; EFBIG if the output exceeds `limit` bytes.
    """
    pieces = _from_zip(source) if form is SourceFormat.ZIP else decompress_file(form, source)
    offset, start = 0, b""
    for piece in pieces:
        if offset + len(piece) > limit:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        view = memoryview(piece)
        for begin, end in data_runs(view):
            write_all(target, view[begin:end], offset + begin)
        offset += len(piece)
        if len(start) < vm_archive.BLOCK_BYTES:
            start += piece[: vm_archive.BLOCK_BYTES]
            if len(start) >= vm_archive.BLOCK_BYTES and first_member_name(start) is None:
                break
    os.ftruncate(target, offset)


def _from_zip(source: IO[bytes]) -> Iterator[bytes]:
    try:
        with zipfile.ZipFile(source) as archive:
            files = [
                member
                for member in archive.infolist()
                if not member.is_dir() and not member.filename.startswith("__MACOSX/")
            ]
            if any(member.flag_bits & 1 for member in files):
                raise invalid("source", f"the zip archive is encrypted: {_UNPACK_HINT}")
            ovas = [member for member in files if member.filename.lower().endswith(".ova")]
            if len(ovas) == 1:
                with archive.open(ovas[0]) as ova:
                    yield from _read_pieces(ova)
                return
            for member in files:
                yield vm_archive.header(member.filename, member.file_size, 0)
                written = 0
                with archive.open(member) as file:
                    for piece in _read_pieces(file):
                        written += len(piece)
                        yield piece
                if written != member.file_size:
                    raise damaged_error(SourceFormat.ZIP)
                yield bytes(vm_archive.padding(written))
    except NotImplementedError as error:  # Deflate64, which Windows uses for large files
        message = f"the zip archive uses a compression method that is not supported: {_UNPACK_HINT}"
        raise invalid("source", message) from error
    except (zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, ValueError) as error:
        raise damaged_error(SourceFormat.ZIP) from error


def _read_pieces(file: IO[bytes]) -> Iterator[bytes]:
    return iter(partial(file.read, PIECE_BYTES), b"")
