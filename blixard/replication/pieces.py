"""Builds and stores pieces. A piece is a group of disk extents with a BLAKE3 digest.

The digest is computed where the disk is read. The digest is checked when the piece arrives, and
again when the piece is read from a delta. Every function is slow and must run outside the event
loop.

A delta is a file of received changes that are not merged into the replica's disks yet.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from blake3 import blake3

from blixard.dataplane.channel.ports import MAX_BODY_BYTES
from blixard.fileio.sparse import write_all
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.host.files import PRIVATE_MODE
from blixard.replication.index import Delta, ReplicaDamagedError

PIECE_BYTES = MAX_BODY_BYTES
"""Maximum data length of a piece."""
_ZEROS = bytes(BLOCK_BYTES)
_LENGTHS = struct.Struct(">II")


class Piece(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """Extents of the disk with key `disk`. The data of the non-zero extents follows in order."""

    disk: str
    extents: list[Extent]
    digest: bytes

    def parts(self, data: bytes | memoryview) -> Iterator[tuple[Extent, memoryview]]:
        """Yield each extent with its data."""
        remaining = memoryview(data)
        for extent in self.extents:
            length = 0 if extent.zero else extent.length
            yield extent, remaining[:length]
            remaining = remaining[length:]

    def matches(self, data: bytes | memoryview) -> bool:
        """Return whether the extents and data match the digest."""
        expected = sum(extent.length for extent in self.extents if not extent.zero)
        return expected == len(data) and _digest(self.disk, self.extents, data) == self.digest


def build_piece(disk: str, read_blocks: Iterable[tuple[Extent, bytes]]) -> tuple[Piece, bytes]:
    """Build a piece and its data from extents that were read. Zero blocks carry no data."""
    extents: list[Extent] = []
    blocks: list[memoryview] = []
    for extent, content in read_blocks:
        if extent.zero:
            _append_extent(extents, extent)
            continue
        view = memoryview(content)
        for start in range(0, len(content), BLOCK_BYTES):
            block = view[start : start + BLOCK_BYTES]
            zero = content.startswith(_ZEROS[: len(block)], start)
            _append_extent(extents, Extent(extent.offset + start, len(block), zero))
            if not zero:
                blocks.append(block)
    data = b"".join(blocks)
    return Piece(disk, extents, _digest(disk, extents, data)), data


def _append_extent(extents: list[Extent], new: Extent) -> None:
    last = extents[-1] if extents else None
    if last is not None and last.zero == new.zero and last.offset + last.length == new.offset:
        extents[-1] = last._replace(length=last.length + new.length)
    else:
        extents.append(new)


def _digest(disk: str, extents: list[Extent], data: bytes | memoryview) -> bytes:
    return blake3(msgspec.msgpack.encode((disk, extents))).update(data).digest()


class DeltaWriter:
    """Appends pieces after the valid part of a delta. The file is created on the first append."""

    def __init__(self, directory: Path, delta: Delta) -> None:
        self._path = directory / delta.file
        self._length = delta.length
        self._fd: int | None = None

    def add(self, file: str, piece: Piece, data: bytes | memoryview) -> None:
        """Append a piece for the disk file named `file`."""
        if self._fd is None:
            self._fd = os.open(self._path, os.O_WRONLY | os.O_CREAT, PRIVATE_MODE)
            os.ftruncate(self._fd, self._length)
        head = msgspec.msgpack.encode((file, piece))
        for part in (_LENGTHS.pack(len(head), len(data)) + head, data):
            write_all(self._fd, part, self._length)
            self._length += len(part)

    def sync(self) -> Delta:
        """Make the data durable. The directory entry becomes durable with the next index write."""
        if self._fd is not None:
            os.fdatasync(self._fd)
        return Delta(file=self._path.name, length=self._length)

    def close(self) -> None:
        """Close the file."""
        if self._fd is not None:
            os.close(self._fd)


def read_piece(directory: Path, delta: Delta, offset: int) -> tuple[str, Piece, bytes, int]:
    """Read a delta at `offset`; return the disk file name, piece, data and next offset.

    :raises ReplicaDamagedError: if the delta is missing or corrupt.
    """
    path = directory / delta.file
    try:
        with path.open("rb") as source:
            source.seek(offset)
            head_bytes, data_bytes = _LENGTHS.unpack(source.read(_LENGTHS.size))
            if max(head_bytes, data_bytes) > PIECE_BYTES:
                raise ReplicaDamagedError(path, f"has no valid piece at byte {offset}")
            file, piece = msgspec.msgpack.decode(source.read(head_bytes), type=tuple[str, Piece])
            data = source.read(data_bytes)
            end = source.tell()
    except FileNotFoundError as error:
        raise ReplicaDamagedError(path, "is missing") from error
    except (struct.error, msgspec.DecodeError, UnicodeError) as error:
        raise ReplicaDamagedError(path, f"has no valid piece at byte {offset}") from error
    if not piece.matches(data):
        raise ReplicaDamagedError(path, f"does not match its checksum at byte {offset}")
    return file, piece, data, end
