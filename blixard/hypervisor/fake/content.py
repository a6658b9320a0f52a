"""Reads and writes the content of the fake backend's disks. Every function blocks.

The first line of a disk file describes the disk. The rest of the file (the *body*) is a write log,
to which each write is appended as a record. Any bytes before the first record count as a write at
offset 0. The file grows only by the data written, and the changes since a checkpoint are
the records appended since then.
"""

from __future__ import annotations

import os
import struct
import zlib
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import extents
from blixard.hypervisor.fake.volumes import require_size
from blixard.hypervisor.host.files import file_errors, translate_os_error
from blixard.model.errors import BlixardError, Code

_MAGIC = b"\0\xfewrite\0"
_RECORD = struct.Struct(">8sQQ?")  # magic, offset, length, zeros; then the data


class LogPosition(NamedTuple):
    """A position in a disk's write log. The CRC distinguishes the logs of different disks."""

    length: int
    crc: int


class _Write(NamedTuple):
    extent: Extent
    data_offset: int  # the offset of the write's data in the body

    @property
    def end(self) -> int:
        return self.data_offset + (0 if self.extent.zero else self.extent.length)


class DiskContent:
    """An in-memory view of a disk as of the time of construction."""

    def __init__(self, path: Path | str) -> None:
        with file_errors(f"reading {path}"):
            file_bytes = Path(path).read_bytes()
        line, _, body = file_bytes.partition(b"\n")
        self._body = body if line.startswith(b"fake ") else file_bytes
        self._base = ""
        if line.startswith(b"fake overlay"):
            self.size_bytes = int(line.split()[3])
            self._base = line.decode().partition(" bytes on ")[2]
        else:
            self.size_bytes = require_size(Path(path))
        self._writes = _parse_writes(self._body)
        last = self._writes[-1] if self._writes else _Write(Extent(0, 0), 0)
        self.torn_bytes = len(self._body) - last.end
        self._body = self._body[: last.end]

    @property
    def position(self) -> LogPosition:
        """The current position in the write log."""
        return LogPosition(len(self._body), zlib.crc32(self._body))

    def is_continuation_of(self, position: LogPosition) -> bool:
        """Return whether this disk's write log begins with the log that ended at `position`."""
        return (
            len(self._body) >= position.length
            and zlib.crc32(self._body[: position.length]) == position.crc
        )

    def written_extents(self, since: LogPosition | None = None) -> list[Extent]:
        """Return the blocks written after `since`, or all written blocks if `since` is None."""
        written: list[Extent] = []
        for logged_write in self._writes:
            if logged_write.extent.length and (since is None or logged_write.end > since.length):
                written = extents.union(written, [logged_write.extent])
        return extents.align_to_blocks(written, self.size_bytes)

    def read(self, offset: int, length: int) -> bytes:
        """Read bytes as a guest would see them. A root disk's base image is treated as raw."""
        data = bytearray(self._read_base(offset, length))
        for extent, position in self._writes:
            start = max(offset, extent.offset)
            count = min(offset + length, extent.offset + extent.length) - start
            if count > 0:
                source = position + start - extent.offset
                part = bytes(count) if extent.zero else self._body[source : source + count]
                data[start - offset : start - offset + count] = part
        return bytes(data)

    def blocks(self) -> dict[int, bytes]:
        """Return the blocks that differ from the base image, by offset.

        A disk without a base image is compared with zeros. Equal disks give equal results. A block
        that was zeroed has an empty value.
        """
        image_bytes = 0
        if self._base:
            with suppress(FileNotFoundError):
                image_bytes = Path(self._base).stat().st_size
        written = self.written_extents()
        to_compare = [
            *(extent for extent in written if not extent.zero),
            *extents.intersect(
                written, extents.align_to_blocks([Extent(0, image_bytes)], self.size_bytes)
            ),
        ]
        differing = {}
        candidates = extents.merge(Extent(extent.offset, extent.length) for extent in to_compare)
        for offset, length, _ in extents.split_for_reading(candidates, BLOCK_BYTES):
            if (block := self.read(offset, length)) != self._read_base(offset, length):
                differing[offset] = block if block.strip(b"\0") else b""
        return differing

    def _read_base(self, offset: int, length: int) -> bytes:
        data = b""
        if self._base:
            with suppress(FileNotFoundError), Path(self._base).open("rb") as image:
                data = os.pread(image.fileno(), length, offset)
        return data.ljust(length, b"\0")


def write(path: Path | str, offset: int, data: bytes | memoryview) -> None:
    """Write to a root disk or a volume as a guest would."""
    _append(path, _RECORD.pack(_MAGIC, offset, len(data), False) + bytes(data))


def zero(path: Path | str, offset: int, length: int) -> None:
    """Discard a range of the disk as a guest would, so that the range reads as zeros."""
    _append(path, _RECORD.pack(_MAGIC, offset, length, True))


def find_damage(path: Path | str, base_path: str = "") -> str:
    """Implement `CheckpointBackend.check_disk`. Only the first line of a disk file is checked."""
    try:
        with Path(path).open("rb") as file:
            line = file.readline(BLOCK_BYTES)
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise translate_os_error(error, f"checking {path}") from error
    if not line.startswith((b"fake ", b"QFI")):  # an imported VM has real qcow2 files
        return "has a damaged header"
    if base_path and not line.endswith(f" on {base_path}\n".encode()):
        return f"does not have the backing file {base_path!r}"
    return ""


def truncate_torn_record(path: Path | str) -> None:
    """Truncate the incomplete record that a killed process left at the end of the file."""
    if torn := DiskContent(path).torn_bytes:
        os.truncate(path, Path(path).stat().st_size - torn)


def truncate_after_empty_record(path: Path | str) -> None:
    """Drop the writes that follow the last zero-length record, which marks a rollback point."""
    record = _RECORD.pack(_MAGIC, 0, 0, True)
    if (position := Path(path).read_bytes().rfind(record)) < 0:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{path} has no rollback point")
    os.truncate(path, position + len(record))


def _append(path: Path | str, record: bytes) -> None:
    with (
        file_errors(f"writing to {path}"),
        closing_fd(os.open(path, os.O_WRONLY | os.O_APPEND)) as descriptor,
    ):
        os.write(descriptor, record)  # a single call, so concurrent writes do not interleave


def _parse_writes(body: bytes) -> list[_Write]:
    position = body.find(_MAGIC)
    position = len(body) if position < 0 else position
    writes = [_Write(Extent(0, position), 0)] if position else []
    while position + _RECORD.size <= len(body):
        magic, offset, length, zeros = _RECORD.unpack_from(body, position)
        position += _RECORD.size
        if magic != _MAGIC or (not zeros and position + length > len(body)):
            break
        writes.append(_Write(Extent(offset, length, zeros), position))
        position += 0 if zeros else length
    return writes
