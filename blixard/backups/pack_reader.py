"""Reads and verifies the chunks in a backup store's pack files. Every function blocks.

A pack in which a chunk or the table of chunks is corrupt gets marked as damaged in the store.
"""

from __future__ import annotations

import errno
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, TypeVar

from blixard.backups import marks, packs
from blixard.backups.cipher import Cipher
from blixard.backups.directory import StoreDirectory
from blixard.backups.packs import CorruptDataError, PackEntry, StoredChunk
from blixard.backups.store_io.path import StoreFile
from blixard.backups.store_io.protocol import BucketError
from blixard.backups.store_io.ranges import PREFETCH_BYTES_MAX, merge_ranges

T = TypeVar("T")
_Decode = Callable[[PackEntry, bytes, Cipher], T]

PACK_REMOVED_ERRORS = {errno.ENOENT, errno.ESTALE}
"""The errors for a pack that another node has removed."""

_OPEN_MAX = 16
_BATCH_CHUNKS = 64
"""The number of chunks (at most 4 MiB in total) per request to the store's IO process."""
_PREFETCHES_MAX = 32


class _PlannedRead(NamedTuple):
    """A range of a pack that one request reads, and the wanted chunks in that range."""

    pack: str
    offset: int
    length: int
    entries: Sequence[PackEntry]


class PackReader:
    """Keeps the most recently opened packs open until `close`.

    :param on_damage: called with the name of each pack that turns out to be damaged.
    """

    def __init__(
        self, directory: StoreDirectory, on_damage: Callable[[str], None] = lambda pack: None
    ) -> None:
        self._directory, self._on_damage = directory, on_damage
        self._open_files: dict[str, StoreFile] = {}
        self.read_bytes = 0

    def close(self) -> None:
        """Close all packs."""
        while self._open_files:
            self._open_files.popitem()[1].close()

    def read(self, pack: str, entries: Sequence[PackEntry]) -> dict[bytes, bytes]:
        """Return the chunks by digest. Missing and damaged chunks are omitted."""
        return self._read(pack, entries, packs.decode_chunk)

    def read_stored(self, pack: str, entries: Sequence[PackEntry]) -> dict[bytes, StoredChunk]:
        """Verify the chunks as `read` does, but return their stored form."""
        return self._read(pack, entries, packs.verify_chunk)

    def prefetching(
        self, groups: Iterable[tuple[str, Sequence[PackEntry]]]
    ) -> Iterator[tuple[str, Sequence[PackEntry]]]:
        """Yield the entries in small batches, while the store already fetches the later batches.

        :param groups: packs, each with entries in the order of the file.
        """
        waiting = deque(read for pack, entries in groups for read in _plan_reads(pack, entries))
        if len(waiting) == 1 and len(waiting[0].entries) <= _BATCH_CHUNKS:
            yield waiting[0].pack, waiting[0].entries
            return
        started, room = deque[_PlannedRead](), PREFETCH_BYTES_MAX
        while waiting or started:
            while waiting and len(started) < _PREFETCHES_MAX and waiting[0].length <= room:
                started.append(read := waiting.popleft())
                room -= read.length
                self._directory.heartbeat()
                self._directory.pack_path(read.pack).prefetch(read.offset, read.length)
            read = started.popleft()
            room += read.length
            for start in range(0, len(read.entries), _BATCH_CHUNKS):
                yield read.pack, read.entries[start : start + _BATCH_CHUNKS]

    def verify(self, pack: str) -> None:
        """Read a pack's table and all of its chunks."""
        try:
            entries = self._directory.read_pack_table(pack)
        except CorruptDataError:
            self._mark_damaged(pack)
        except OSError as error:
            if error.errno not in PACK_REMOVED_ERRORS:
                raise
        else:
            # Read in batches, because the decompressed chunks of one pack can take gigabytes.
            for start in range(0, len(entries), _BATCH_CHUNKS):
                self.read(pack, entries[start : start + _BATCH_CHUNKS])

    def _read(self, pack: str, entries: Sequence[PackEntry], decode: _Decode[T]) -> dict[bytes, T]:
        chunks: dict[bytes, T] = {}
        for start in range(0, len(entries), _BATCH_CHUNKS):
            batch = entries[start : start + _BATCH_CHUNKS]
            try:
                chunks |= self._read_verified(pack, batch, decode)
            except BucketError:  # the request has been retried already
                raise
            except FileNotFoundError:
                break
            except (OSError, CorruptDataError):  # find out which chunks are affected
                for entry in batch:
                    chunks |= self._read_chunk(pack, entry, decode)
        return chunks

    def _read_chunk(self, pack: str, entry: PackEntry, decode: _Decode[T]) -> dict[bytes, T]:
        try:
            return self._directory.retry_on_eio(lambda: self._read_verified(pack, [entry], decode))
        except OSError as error:
            if error.errno not in PACK_REMOVED_ERRORS:
                raise
        except CorruptDataError:
            self._mark_damaged(pack)
        return {}

    def _mark_damaged(self, pack: str) -> None:
        marks.mark_pack_damaged(self._directory, pack)
        self._on_damage(pack)

    def _read_verified(
        self, pack: str, entries: Sequence[PackEntry], decode: _Decode[T]
    ) -> dict[bytes, T]:
        self._directory.heartbeat()
        file = self._open_pack(pack)
        try:
            stored = file.read_ranges([(entry.offset, entry.length) for entry in entries])
        except OSError:
            # Close the file so that a retry reopens it, because a descriptor that has failed once
            # can keep failing.
            self._open_files.pop(pack).close()
            raise
        self.read_bytes += sum(map(len, stored))
        return {
            entry.digest: decode(entry, data, self._directory.cipher)
            for entry, data in zip(entries, stored, strict=True)
        }

    def _open_pack(self, pack: str) -> StoreFile:
        if pack not in self._open_files:
            if len(self._open_files) >= _OPEN_MAX:
                self._open_files.pop(next(iter(self._open_files))).close()
            self._open_files[pack] = self._directory.pack_path(pack).open()
        return self._open_files[pack]


def _plan_reads(pack: str, entries: Sequence[PackEntry]) -> Iterator[_PlannedRead]:
    ranges = [(entry.offset, entry.length) for entry in entries]
    for start, end in merge_ranges(ranges, sum(ranges[-1])):
        wanted = entries[bisect_left(ranges, (start, 0)) : bisect_left(ranges, (end, 0))]
        yield _PlannedRead(pack, start, end - start, wanted)
