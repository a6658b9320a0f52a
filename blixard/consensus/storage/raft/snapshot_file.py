"""Streams snapshot files to and from disk. A new file is renamed into place atomically.

Format: magic 8s | version u16 | reserved u16 | length of the metadata u32 | `SnapshotMeta` as
msgpack | the state machine's data | SHA-256 of all preceding bytes. The leader sends the file to a
follower unchanged.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from blixard.consensus.core.messages import Snapshot, SnapshotMeta
from blixard.consensus.storage.durable import atomic_write, sync_data
from blixard.consensus.storage.files import write_all

MAGIC = b"BLXDSNP\n"
VERSION = 2
PIECE_BYTES = 1024 * 1024

# A large file is synced in steps of this size. A single fsync at the end would flush so much data
# at once that it would delay the log's fsyncs on the same file system.
SYNC_BYTES = 4 * 1024 * 1024

DIGEST_BYTES = hashlib.sha256().digest_size
_HEAD = struct.Struct("<8sHHI")
_META_BYTES_MAX = 1024 * 1024

_encoder = msgspec.msgpack.Encoder()
_meta_decoder = msgspec.msgpack.Decoder(SnapshotMeta)


class SnapshotRef(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a snapshot's content by its file size and the SHA-256 at the end of the file."""

    size: int
    sha256: bytes


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """A complete snapshot file. The state machine's data starts at ``data_offset``."""

    path: Path
    meta: SnapshotMeta
    ref: SnapshotRef
    data_offset: int

    @property
    def descriptor(self) -> Snapshot:
        """The `Snapshot` for an InstallSnapshot message. Its data is only a `SnapshotRef`."""
        return Snapshot(self.meta, _encoder.encode(self.ref))

    def read_data(self) -> Iterator[bytes]:
        """Yield the state machine's data in pieces. Raises OSError."""
        return self._read_pieces(self.data_offset, self.ref.size - DIGEST_BYTES)

    def read_raw(self, offset: int = 0) -> Iterator[bytes]:
        """Yield the file's bytes from ``offset`` in pieces, for a follower. Raises OSError."""
        return self._read_pieces(offset, self.ref.size)

    def _read_pieces(self, start: int, end: int) -> Iterator[bytes]:
        with self.path.open("rb", buffering=0) as file:
            file.seek(start)
            while start < end and (piece := file.read(min(PIECE_BYTES, end - start))):
                start += len(piece)
                yield piece
        if start < end:
            raise OSError(f"{self.path} was truncated to less than {end} bytes")


def encode_head(meta: SnapshotMeta) -> bytes:
    """Return the file header and metadata that precede the state machine's data."""
    encoded = _encoder.encode(meta)
    return _HEAD.pack(MAGIC, VERSION, 0, len(encoded)) + encoded


def write_snapshot(
    path: Path,
    meta: SnapshotMeta,
    chunks: Iterable[bytes],
    *,
    before_publishing: Callable[[], None] = lambda: None,
) -> SnapshotFile:
    """Publish a snapshot at ``path``, holding one chunk in memory at a time.

    Errors from `atomic_write`, ``chunks`` or ``before_publishing`` propagate and leave any existing
    file in place.
    """
    head = encode_head(meta)
    digest = hashlib.sha256(head)
    size, unsynced = len(head) + DIGEST_BYTES, 0
    with atomic_write(path) as fd:
        write_all(fd, head)
        for chunk in chunks:
            write_all(fd, chunk)
            digest.update(chunk)
            size += len(chunk)
            unsynced += len(chunk)
            if unsynced >= SYNC_BYTES:
                sync_data(fd, path)
                unsynced = 0
        write_all(fd, digest.digest())
        before_publishing()
    return SnapshotFile(path, meta, SnapshotRef(size, digest.digest()), len(head))


def read_snapshot(path: Path) -> SnapshotFile | str:
    """Verify the entire file. Return the snapshot, or a description of the problem.

    Raises OSError if the file cannot be read.
    """
    size = path.stat().st_size
    with path.open("rb", buffering=0) as file:
        head = read_head(file.read(_HEAD.size + _META_BYTES_MAX))
        if isinstance(head, str):
            return head
        meta, data_offset = head
        if size < data_offset + DIGEST_BYTES:
            return f"it is truncated after {size} bytes"
        file.seek(0)
        digest = hashlib.sha256()
        left = size - DIGEST_BYTES
        while left and (piece := file.read(min(PIECE_BYTES, left))):
            digest.update(piece)
            left -= len(piece)
        if left or file.read(DIGEST_BYTES) != digest.digest():
            return "its checksum does not match"
    return SnapshotFile(path, meta, SnapshotRef(size, digest.digest()), data_offset)


def read_head(content: bytes) -> tuple[SnapshotMeta, int] | str:
    """Parse the first bytes of a snapshot file.

    Returns the metadata and the offset of the data, or a description of the problem.
    """
    if len(content) < _HEAD.size:
        return f"it is truncated after {len(content)} bytes"
    magic, version, _, length = _HEAD.unpack_from(content)
    if magic != MAGIC:
        return "it does not start with a snapshot header"
    if version != VERSION:
        return f"unknown format version {version} (this program writes {VERSION})"
    if length > _META_BYTES_MAX:
        return f"its metadata is too large ({length} bytes)"
    encoded = content[_HEAD.size : _HEAD.size + length]
    try:
        return _meta_decoder.decode(encoded), _HEAD.size + length
    except msgspec.MsgspecError as error:
        return f"its metadata cannot be decoded: {error}"
