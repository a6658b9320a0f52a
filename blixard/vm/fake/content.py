"""What the disks of the fake backend hold. Every function blocks.

A disk's file has a first line that says what it stands for. Plain bytes after it are the start of
the disk. Then come the writes, each appended as a record: a disk costs what was written to it, and
what changed since a checkpoint is what was appended since.
"""

from __future__ import annotations

import os
import struct
import zlib
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.vm import extents
from blixard.vm.checkpoints import BLOCK_BYTES, Extent
from blixard.vm.fake.volumes import usable_size
from blixard.vm.files import translate_os_error

_MAGIC = b"\0\xfewrite\0"
_RECORD = struct.Struct(">8sQQ?")  # magic, offset, length, zeros; then the data


class Mark(NamedTuple):
    """How much had been written to a disk, and a sum of it that tells another disk from this."""

    length: int
    crc: int


class _Write(NamedTuple):
    extent: Extent
    at: int  # where its data begins in the body

    @property
    def end(self) -> int:
        return self.at + (0 if self.extent.zero else self.extent.length)


class Content:
    """A disk as it is when this is made."""

    def __init__(self, path: Path | str) -> None:
        try:
            whole = Path(path).read_bytes()
        except OSError as error:
            raise translate_os_error(error, f"reading {path}") from error
        line, _, body = whole.partition(b"\n")
        self._body = body if line.startswith(b"fake ") else whole
        self._base = ""
        if line.startswith(b"fake overlay"):
            self.size_bytes = int(line.split()[3])
            self._base = line.decode().partition(" bytes on ")[2]
        else:
            self.size_bytes = usable_size(Path(path))
        self._writes = _writes(self._body)
        last = self._writes[-1] if self._writes else _Write(Extent(0, 0), 0)
        self.torn_bytes = len(self._body) - last.end
        self._body = self._body[: last.end]

    @property
    def mark(self) -> Mark:
        """Stands for this moment."""
        return Mark(len(self._body), zlib.crc32(self._body))

    def follows(self, mark: Mark) -> bool:
        """Whether this disk came of the one at `mark` by writes alone."""
        return len(self._body) >= mark.length and zlib.crc32(self._body[: mark.length]) == mark.crc

    def written(self, since: Mark | None = None) -> list[Extent]:
        """The blocks that were written to."""
        found: list[Extent] = []
        for one in self._writes:
            if since is None or one.end > since.length:
                found = extents.union(found, [one.extent])
        return extents.in_blocks(found, self.size_bytes)

    def read(self, offset: int, length: int) -> bytes:
        """As a guest sees it; the file of a root disk's image counts as raw."""
        data = bytearray(self._under(offset, length))
        for extent, at in self._writes:
            start = max(offset, extent.offset)
            count = min(offset + length, extent.offset + extent.length) - start
            if count > 0:
                source = at + start - extent.offset
                part = bytes(count) if extent.zero else self._body[source : source + count]
                data[start - offset : start - offset + count] = part
        return bytes(data)

    def blocks(self) -> dict[int, bytes]:
        """By offset, each block that differs from the image, or from zeros: equal disks have equal
        ones. A block that was made zero is empty.
        """
        image_bytes = 0
        if self._base:
            with suppress(FileNotFoundError):
                image_bytes = Path(self._base).stat().st_size
        written = self.written()
        looked_at = [
            *(one for one in written if not one.zero),
            *extents.within(written, extents.in_blocks([Extent(0, image_bytes)], self.size_bytes)),
        ]
        found = {}
        whole = extents.joined(Extent(one.offset, one.length) for one in looked_at)
        for offset, length, _ in extents.reads(whole, BLOCK_BYTES):
            if (block := self.read(offset, length)) != self._under(offset, length):
                found[offset] = block if block.strip(b"\0") else b""
        return found

    def _under(self, offset: int, length: int) -> bytes:
        found = b""
        if self._base:
            with suppress(FileNotFoundError), Path(self._base).open("rb") as image:
                found = os.pread(image.fileno(), length, offset)
        return found.ljust(length, b"\0")


def write(path: Path | str, offset: int, data: bytes | memoryview) -> None:
    """Write to a root disk or a volume as a guest would."""
    _append(path, _RECORD.pack(_MAGIC, offset, len(data), False) + bytes(data))


def zero(path: Path | str, offset: int, length: int) -> None:
    """Discard a part as a guest would."""
    _append(path, _RECORD.pack(_MAGIC, offset, length, True))


def find_damage(path: Path | str, base_path: str = "") -> str:
    """See Checkpoints.check_disk. Only the first line of a disk has a structure."""
    try:
        with Path(path).open("rb") as file:
            line = file.readline(BLOCK_BYTES)
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise translate_os_error(error, f"checking {path}") from error
    if not line.startswith((b"fake ", b"QFI")):  # the second came with an imported VM
        return "has a damaged header"
    if base_path and not line.endswith(f" on {base_path}\n".encode()):
        return f"is not built on {base_path!r}"
    return ""


def drop_torn(path: Path | str) -> None:
    """Cut off the part of a record that a killed process left at the end."""
    if torn := Content(path).torn_bytes:
        os.truncate(path, Path(path).stat().st_size - torn)


def _append(path: Path | str, record: bytes) -> None:
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_APPEND)
        try:
            os.write(descriptor, record)  # one call, so that writers side by side do not mix
        finally:
            os.close(descriptor)
    except OSError as error:
        raise translate_os_error(error, f"writing to {path}") from error


def _writes(body: bytes) -> list[_Write]:
    at = body.find(_MAGIC)
    at = len(body) if at < 0 else at
    found = [_Write(Extent(0, at), 0)] if at else []
    while at + _RECORD.size <= len(body):
        magic, offset, length, zeros = _RECORD.unpack_from(body, at)
        at += _RECORD.size
        if magic != _MAGIC or (not zeros and at + length > len(body)):
            break
        found.append(_Write(Extent(offset, length, zeros), at))
        at += 0 if zeros else length
    return found
