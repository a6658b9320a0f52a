"""Implements an append-only log of records in segment files.

A record is permanently in the log once `Log.append` returns. Each segment is named after the index
of its first record. Only the last segment is written to, so only that segment can have a torn write
after a crash.

Syncing a file that has grown requires a file system journal commit. To avoid that cost, the log can
preallocate space by writing zeros after the last record. Later records overwrite the zeros. On
ext4, preallocation halves the median fdatasync time for 64 records (from 226 to 128 µs). Because of
the zeros, the length of the last file does not indicate the end of the log: the log ends after the
last valid record.

The caller can supply an opening record: the first record of each new segment, which is written
before the segment's file is renamed into place. If that record summarizes the earlier segments,
those segments can be deleted.

All methods block on disk I/O and must be called from one thread at a time.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from blixard.consensus.storage.durable import make_directory, sync_directory_entries
from blixard.consensus.storage.files import (
    StorageError,
    disk_full_error,
    is_disk_full,
    remove_temporaries,
    write_all,
)
from blixard.consensus.storage.record import Record, encode_records
from blixard.consensus.storage.segment import (
    OpeningRecord,
    Segment,
    corruption_error,
    create_segment,
    first_index_of,
    offsets_of,
    read_segment,
    truncate_tail,
)

SEGMENT_BYTES = 16 * 1024 * 1024

# No preallocation for larger batches: writing their data costs far more than growing the file.
ZEROED_BATCH_BYTES_MAX = 64 * 1024

Visitor = Callable[[Segment, int, Record], None]
"""Called with a record's segment, its offset in that segment, and the record."""


@dataclass(frozen=True, slots=True)
class WriteLocation:
    """The location of a write: consecutive records in ``segment``, starting at ``offset``."""

    segment: Segment
    offset: int


class Log:
    """An open log directory, created by `Log.open`. The caller must hold the directory lock."""

    def __init__(
        self,
        directory: Path,
        segments: list[Segment],
        segment_bytes: int,
        opening: OpeningRecord | None = None,
        zero_bytes: int = 0,
    ) -> None:
        self._directory = directory
        self._segments = segments
        self._segment_bytes = segment_bytes
        self._opening = opening
        self._preallocate_bytes = zero_bytes
        # `_file_size` is the length of the last file, including preallocated zeros. Preallocation
        # is turned off for a segment once a write to that segment runs out of space.
        self._file_size = segments[-1].size
        self._can_preallocate = True
        self._keeps_unsynced = False
        self._open_for_append(segments[-1])

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        opening: OpeningRecord | None = None,
        visit: Visitor | None = None,
        zero_bytes: int = 0,
    ) -> Log:
        """Read and verify every segment, truncate a torn last write and open for appending.

        :param segment_bytes: segment size at which the next append starts a new segment.
        :param zero_bytes: number of zero bytes to preallocate at a time.
        :param opening: returns the first record of each new segment; None for no such record.
        :param visit: called for every record in order, as it is read.

        Raises INTERNAL if synced records are corrupt or segments are missing, and UNAVAILABLE if
        there is no space for the first segment.
        """
        make_directory(directory)
        remove_temporaries(directory)
        paths = sorted(directory.glob("*.log"), key=first_index_of)
        segments: list[Segment] = []
        for path in paths:
            segment, records = read_segment(path, is_last=path == paths[-1])
            if segments:
                segment.check_follows(segments[-1])
            if opening is not None and not records:
                raise corruption_error(
                    path, segment.size, "the segment's opening record is missing"
                )
            segments.append(segment)
            if visit is not None:
                for record, offset in zip(records, offsets_of(records), strict=False):
                    visit(segment, offset, record)
        if not segments:
            segments.append(create_segment(directory, 1, opening))
        else:
            # `truncate_tail` also syncs the segment, so call it even without a torn write. The
            # previous process may have left unsynced records, which the caller will treat as
            # durable.
            truncate_tail(segments[-1])
        return cls(directory, segments, segment_bytes, opening, zero_bytes)

    @property
    def first_index(self) -> int:
        """Index of the first record, or of the next record to be written if the log is empty."""
        return self._segments[0].first_index

    @property
    def last_segment(self) -> Segment:
        """The segment that the next write goes to, unless it is full."""
        return self._segments[-1]

    @property
    def last_index(self) -> int:
        """Index of the last record, or `first_index` - 1 if the log is empty."""
        return self._segments[-1].last_index

    def entries(self, after: int) -> Iterator[Record]:
        """Yield the records after index ``after`` in order, reading one segment at a time."""
        for segment in list(self._segments):
            if segment.last_index > after:
                for record in segment.records():
                    if record.index > after:
                        yield record

    def append(self, payloads: Sequence[bytes]) -> int:
        """Append and sync the payloads, and return the index of the last record.

        Raises the same errors as `write`.
        """
        self.write(payloads)
        return self.last_index

    def write(self, payloads: Sequence[bytes], *, sync: bool = True) -> WriteLocation:
        """Append the payloads as records of one segment and return their location.

        :param sync: make these and all earlier records durable before returning. Unsynced records
            can be rolled back when a later write runs out of space (see `keep_unsynced`), or lost
            in a power failure.

        Raises UNAVAILABLE if the disk is full. None of the records is then in the log, even after a
        restart. Raises `StorageError` if the outcome is unknown. The process must then exit without
        further disk I/O.
        """
        try:
            if self._segments[-1].size >= self._segment_bytes:
                self._rotate()
        except OSError as error:
            if is_disk_full(error):
                self._roll_back(self._segments[-1])
            raise self._translate_error(error) from error
        tail = self._segments[-1]
        batch = encode_records(payloads, tail.last_index + 1, self._synced, tail.salt)
        size = tail.size + len(batch)
        zeros = self._preallocation_size(size)
        try:
            write_all(self._fd, batch + bytes(zeros) if zeros else batch)
            if zeros:
                os.lseek(self._fd, size, os.SEEK_SET)
            if sync:
                self._sync()
        except OSError as error:
            if is_disk_full(error):
                self._roll_back(tail)
                if zeros:  # retry without preallocation, because the records alone may fit
                    return self.write(payloads, sync=sync)
            raise self._translate_error(error) from error
        written = WriteLocation(tail, tail.size)
        self._file_size = max(self._file_size, size + zeros)
        tail.size = size
        tail.last_index += len(payloads)
        if sync:
            self._mark_synced()
        return written

    def keep_unsynced(self) -> None:
        """Protect the unsynced records written so far from a rollback after a full disk.

        Call this if the records will be read again, or if later records depend on them.
        """
        self._keeps_unsynced = self.last_index > self._synced

    def trim(self, through: int) -> None:
        """Delete the segments that contain no record above index ``through``.

        The last segment is always kept. Raises OSError, or `StorageError` if a sync fails. After an
        error the log is still valid, only longer than requested.
        """
        while len(self._segments) > 1 and self._segments[0].last_index <= through:
            self._segments[0].path.unlink()
            del self._segments[0]
            # Sync after each removal. Otherwise the removal of a later segment could reach the disk
            # first, and a power loss would then leave a gap in the log.
            sync_directory_entries(self._directory)

    def close(self) -> None:
        """Remove the preallocated zeros and close the file. Appended records are already synced."""
        try:
            if self._file_size > self._segments[-1].size:
                os.ftruncate(self._fd, self._segments[-1].size)
        finally:
            os.close(self._fd)

    def _rotate(self) -> None:
        tail = self._segments[-1]
        # Truncate and sync this segment before creating the next, because recovery accepts a torn
        # write or trailing zeros only in the last segment.
        has_zeros = self._file_size > tail.size
        if has_zeros:
            os.ftruncate(self._fd, tail.size)
            self._file_size = tail.size
        if has_zeros or tail.last_index > self._synced:
            self._sync()
            self._mark_synced()
        segment = create_segment(self._directory, tail.last_index + 1, self._opening)
        old_fd = self._fd
        self._segments.append(segment)
        self._open_for_append(segment)
        os.close(old_fd)

    def _open_for_append(self, segment: Segment) -> None:
        """Direct further writes to the end of ``segment``."""
        self._fd = os.open(segment.path, os.O_WRONLY)
        os.lseek(self._fd, segment.size, os.SEEK_SET)
        self._file_size = segment.size
        self._can_preallocate = True
        self._mark_synced()

    def _preallocation_size(self, size: int) -> int:
        """Return the number of zero bytes to preallocate after a batch that ends at ``size``.

        The result is 0 for a large batch, which would not benefit. The result is also 0 after a
        write to this segment has run out of space, so that the remaining space is left for records.
        """
        batch_bytes = size - self._segments[-1].size
        large = batch_bytes > min(self._preallocate_bytes // 2, ZEROED_BATCH_BYTES_MAX)
        return (
            0
            if size <= self._file_size or large or not self._can_preallocate
            else self._preallocate_bytes
        )

    def _sync(self) -> None:
        try:
            os.fdatasync(self._fd)
        except OSError as error:
            if self._keeps_unsynced and is_disk_full(error):
                # A failed sync may have dropped the protected records. Only a restart, which reads
                # the log again, can tell which records remain.
                raise StorageError(
                    f"{self._segments[-1].path}: the disk filled up while the log was synced"
                ) from error
            raise

    def _mark_synced(self) -> None:
        """Record that everything in the last segment is durable."""
        tail = self._segments[-1]
        self._synced, self._synced_size = tail.last_index, tail.size
        self._keeps_unsynced = False

    def _roll_back(self, tail: Segment) -> None:
        """Roll the last segment back to its last synced record, after a write ran out of space.

        Earlier unsynced records are removed too, because a failed sync may have dropped them.
        Records that `keep_unsynced` protects are synced instead.
        """
        if self._keeps_unsynced:
            self._mark_synced()  # The fsync below makes this true, or raises a fatal error.
        try:
            os.ftruncate(self._fd, self._synced_size)
            os.lseek(self._fd, self._synced_size, os.SEEK_SET)
            os.fsync(self._fd)
        except OSError as error:
            raise StorageError(
                f"{tail.path}: failed to roll back an append after the disk filled up: {error}"
            ) from error
        tail.size, tail.last_index = self._synced_size, self._synced
        self._file_size = tail.size
        self._can_preallocate = False

    def _translate_error(self, error: OSError) -> Exception:
        if is_disk_full(error):
            return disk_full_error(self._directory, error)
        return StorageError(f"{self._segments[-1].path}: failed to write the log: {error}")
