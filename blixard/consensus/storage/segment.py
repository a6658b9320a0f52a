"""Creates, reads, verifies and truncates the segment files of a log."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import structlog

from blixard.consensus.storage.durable import atomic_write, sync_file
from blixard.consensus.storage.files import disk_full_error, is_disk_full, write_all
from blixard.consensus.storage.record import (
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    Record,
    ScanResult,
    ScanVerdict,
    SegmentHeader,
    decode_record,
    decode_segment_header,
    encode_records,
    encode_segment_header,
    scan,
)
from blixard.model.errors import BlixardError, Code

RECOVERY_ADVICE = (
    "If the other members still have a quorum: move the directory away, and join again with a "
    "replacement token; the node gets a new ID, keeps its VMs and receives the state from the "
    "other members. Never start the node under its old ID with an empty directory or an older copy "
    "of the directory. If there is no quorum, recover the cluster from a member whose log is "
    "intact, or from a file written by blixard cluster backup: see docs/operations/recovery.md"
)
"""Recovery instructions that are appended to errors about a corrupt directory."""

OpeningRecord = Callable[[], bytes]
"""Returns the payload of a segment's first record. Called just before the segment is created."""

_SUFFIX = ".log"

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class Segment:
    """A segment file's index range and size. ``last_index`` is first_index - 1 if it is empty.

    ``size`` is the length in bytes up to the end of the valid records. ``torn_bytes`` counts the
    invalid bytes after those records, and becomes 0 when the file is truncated. ``torn_detail``
    explains why those bytes are invalid, and is empty if they are only preallocated zeros.
    """

    path: Path
    header: SegmentHeader
    size: int
    last_index: int
    torn_bytes: int = 0
    torn_detail: str = ""

    @property
    def first_index(self) -> int:
        """Index of the first record, or of the next record if the segment is empty."""
        return self.header.first_index

    @property
    def salt(self) -> int:
        """The seed of this segment's record checksums."""
        return self.header.salt

    def records(self) -> tuple[Record, ...]:
        """Reread the records. Raises INTERNAL if the file has changed since it was opened."""
        data = self.path.read_bytes()[: self.size]
        result = scan(data, self.header)
        if result.verdict is not ScanVerdict.CLEAN or result.end != self.size:
            raise corruption_error(self.path, result.end, result.detail or "the file was truncated")
        return result.records

    def record_at(self, data: bytes, start: int, offset: int) -> Record:
        """Return the record at the file offset ``offset``.

        ``data`` holds the file's bytes from the offset ``start`` onwards. Raises INTERNAL if the
        record is invalid, which means that it was corrupted after writing.
        """
        record = decode_record(data, offset - start, self.header.salt)
        if isinstance(record, str):
            raise corruption_error(self.path, offset, record)
        return record

    def check_follows(self, previous: Segment) -> None:
        """Raise INTERNAL unless this segment begins where ``previous`` ends."""
        if self.first_index != previous.last_index + 1:
            raise corruption_error(
                self.path,
                0,
                f"the segment starts at entry {self.first_index}, but {previous.path.name} ends "
                f"at entry {previous.last_index}",
            )


def segment_name(first_index: int) -> str:
    """Return the file name of the segment that starts at this index."""
    return f"{first_index:020d}{_SUFFIX}"


def first_index_of(path: Path) -> int:
    """Return the index in a segment's file name. Raises INTERNAL for a non-numeric name."""
    try:
        return int(path.stem)
    except ValueError:
        raise BlixardError(
            Code.INTERNAL, f"{path} is not a log segment: move it out of this directory"
        ) from None


def offsets_of(records: Sequence[Record], start: int = SEGMENT_HEADER_BYTES) -> Iterator[int]:
    """Yield the offset of each record, given that they are consecutive from ``start``."""
    for record in records:
        yield start
        start += RECORD_HEADER_BYTES + len(record.payload)


def read_segment(path: Path, *, is_last: bool) -> tuple[Segment, tuple[Record, ...]]:
    """Read and verify a segment, and return it with its records. Raises INTERNAL if corrupt.

    Only the last segment may be torn, because each segment is synced before the next is created.
    """
    if is_last:
        _sync_and_drop_cache(path)
    data = path.read_bytes()
    header = decode_segment_header(data)
    if isinstance(header, str):
        raise corruption_error(path, 0, header)
    if header.first_index != first_index_of(path):
        raise corruption_error(path, 0, f"its header gives {header.first_index} as the first entry")
    result: ScanResult = scan(data, header)
    if result.verdict is ScanVerdict.CORRUPT or (
        result.verdict is ScanVerdict.TORN and not is_last
    ):
        raise corruption_error(path, result.end, result.detail)
    segment = Segment(
        path=path,
        header=header,
        size=result.end,
        last_index=header.first_index + len(result.records) - 1,
        torn_bytes=len(data) - result.end,
        torn_detail=result.detail if data[result.end :].strip(b"\0") else "",
    )
    return segment, result.records


def _sync_and_drop_cache(path: Path) -> None:
    """Sync the file and drop its cached pages, so that the next read matches the disk.

    A killed process can leave unsynced records in the page cache. Those records must be durable
    before anything depends on them. After a failed sync, the cache can also hold pages that are
    marked clean but never reached the disk.
    """
    fd = os.open(path, os.O_RDWR)
    try:
        os.fsync(fd)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(fd)


def corruption_error(path: Path, offset: int, detail: str) -> BlixardError:
    """Return the INTERNAL error for a corrupt log.

    Such a log is not used, because acknowledged entries may be missing.
    """
    return BlixardError(
        Code.INTERNAL,
        f"the log is damaged: {path}, offset {offset}: {detail}. Acknowledged entries may be "
        f"lost, so the log will not be opened. Check the disk. {RECOVERY_ADVICE}",
    )


def create_segment(directory: Path, first_index: int, opening: OpeningRecord | None) -> Segment:
    """Atomically create a segment with only its header and the record from ``opening``, if any.

    Raises UNAVAILABLE if the disk is full, `StorageError` if a sync fails, and otherwise OSError.
    """
    header = SegmentHeader(salt=int.from_bytes(os.urandom(4), "little"), first_index=first_index)
    path = directory / segment_name(first_index)
    data = encode_segment_header(header)
    records = 0
    if opening is not None:
        # All earlier records are synced before a new segment is created.
        data += encode_records((opening(),), first_index, first_index - 1, header.salt)
        records = 1
    try:
        with atomic_write(path) as fd:
            write_all(fd, data)
    except OSError as error:
        if is_disk_full(error):
            raise disk_full_error(directory, error) from error
        raise
    return Segment(path=path, header=header, size=len(data), last_index=first_index - 1 + records)


def truncate_tail(segment: Segment) -> None:
    """Truncate the segment after its last valid record, and sync the file.

    The removed bytes are either preallocated zeros or a torn write that was never acknowledged.
    """
    if segment.torn_detail:
        _log.warning(
            "log_torn_write_removed",
            file=str(segment.path),
            offset=segment.size,
            bytes=segment.torn_bytes,
            last_index=segment.last_index,
            reason=segment.torn_detail,
        )
    fd = os.open(segment.path, os.O_WRONLY)
    try:
        os.ftruncate(fd, segment.size)
        sync_file(fd, segment.path)
    finally:
        os.close(fd)
    segment.torn_bytes = 0
