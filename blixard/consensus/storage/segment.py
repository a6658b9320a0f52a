"""One segment file as the log knows it, and the reading that decides whether it is whole."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import structlog

from blixard.consensus.storage.files import full_error, is_full, write_all
from blixard.consensus.storage.record import (
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    Record,
    Scan,
    SegmentHeader,
    Verdict,
    decode_record,
    decode_segment_header,
    encode_records,
    encode_segment_header,
    scan,
)
from blixard.consensus.storage.syncing import publishing, sync_file
from blixard.model.errors import BlixardError, Code

REMEDY = (
    "In a cluster whose other members are a majority: remove this node from it, move the directory "
    "away and join anew; the node gets a new id and the state from the others. Never start it "
    "with an empty directory under its old id, or with an older copy of the directory. Otherwise "
    "recover the cluster from a member whose log is whole, or from a file of blixard cluster "
    "backup: see docs/recovery.md"
)
"""What to do about a directory that is damaged, as a part of an error's text."""

OpeningRecord = Callable[[], bytes]
"""Makes the payload of a segment's first record; called when the segment is about to be made."""

_SUFFIX = ".log"

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class Segment:
    """A segment file: what it holds (``last_index`` is first_index - 1 when empty) and its size.

    ``size`` counts whole records only; ``torn_bytes`` more follow until the log cuts them off.
    ``torn_detail`` says why these are no record; it is empty where they are zeros alone.
    """

    path: Path
    header: SegmentHeader
    size: int
    last_index: int
    torn_bytes: int = 0
    torn_detail: str = ""

    @property
    def first_index(self) -> int:
        """Index of the first record, or of the next one when there is none."""
        return self.header.first_index

    @property
    def salt(self) -> int:
        """Start value of this segment's record checksums."""
        return self.header.salt

    def records(self) -> tuple[Record, ...]:
        """Read the records again; raises INTERNAL when the file has changed since it was opened."""
        data = self.path.read_bytes()[: self.size]
        found = scan(data, self.header)
        if found.verdict is not Verdict.CLEAN or found.end != self.size:
            raise corrupt(self.path, found.end, found.detail or "the file has become shorter")
        return found.records

    def record_at(self, data: bytes, start: int, offset: int) -> Record:
        """The record at ``offset`` of the file, of which ``data`` is a part read from ``start``.

        Raises INTERNAL when it is not whole: it was when it was written.
        """
        found = decode_record(data, offset - start, self.header.salt)
        if isinstance(found, str):
            raise corrupt(self.path, offset, found)
        return found

    def check_follows(self, previous: Segment) -> None:
        """Raise INTERNAL unless this segment begins where ``previous`` ends."""
        if self.first_index != previous.last_index + 1:
            raise corrupt(
                self.path,
                0,
                f"it begins with entry {self.first_index}, but {previous.path.name} ends with "
                f"{previous.last_index}",
            )


def segment_name(first_index: int) -> str:
    """The file name of the segment that begins with that index."""
    return f"{first_index:020d}{_SUFFIX}"


def first_index_of(path: Path) -> int:
    """The index in a segment's file name; raises INTERNAL for a name this program never gives."""
    try:
        return int(path.stem)
    except ValueError:
        raise BlixardError(
            Code.INTERNAL, f"{path} is not a log segment: move it out of this directory"
        ) from None


def offsets_of(records: Sequence[Record], start: int = SEGMENT_HEADER_BYTES) -> Iterator[int]:
    """Where each of ``records`` begins when they stand end to end from ``start`` on."""
    for record in records:
        yield start
        start += RECORD_HEADER_BYTES + len(record.payload)


def read_segment(path: Path, *, is_last: bool) -> tuple[Segment, tuple[Record, ...]]:
    """Read and check one segment, and its records; raises INTERNAL when it is corrupt.

    Only the last segment may be torn: the log synced each earlier one before it began the next.
    """
    if is_last:
        _settle(path)
    data = path.read_bytes()
    header = decode_segment_header(data)
    if isinstance(header, str):
        raise corrupt(path, 0, header)
    if header.first_index != first_index_of(path):
        raise corrupt(path, 0, f"its header names {header.first_index} as its first entry")
    found: Scan = scan(data, header)
    if found.verdict is Verdict.CORRUPT or (found.verdict is Verdict.TORN and not is_last):
        raise corrupt(path, found.end, found.detail)
    segment = Segment(
        path=path,
        header=header,
        size=found.end,
        last_index=header.first_index + len(found.records) - 1,
        torn_bytes=len(data) - found.end,
        torn_detail=found.detail if data[found.end :].strip(b"\0") else "",
    )
    return segment, found.records


def _settle(path: Path) -> None:
    """Make the file on disk and the file we are about to read the same.

    A killed process leaves records it never synced in the page cache: they must be durable
    before anything is built on them. And after a failed sync the cache may hold, as clean, pages
    the disk never got: they are dropped, so that the read sees what the disk has.
    """
    fd = os.open(path, os.O_RDWR)
    try:
        os.fsync(fd)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(fd)


def corrupt(path: Path, offset: int, detail: str) -> BlixardError:
    """INTERNAL: acknowledged entries are damaged, and starting would lose them silently."""
    return BlixardError(
        Code.INTERNAL,
        f"the log is damaged: {path}, offset {offset}: {detail}. Acknowledged entries may be "
        f"lost, so it will not be opened. Check the disk. {REMEDY}",
    )


def create_segment(directory: Path, first_index: int, opening: OpeningRecord | None) -> Segment:
    """Publish an empty segment, but for its opening record if there is one.

    Raises UNAVAILABLE without space, `StorageError` when a sync fails, else OSError.
    """
    header = SegmentHeader(salt=int.from_bytes(os.urandom(4), "little"), first_index=first_index)
    path = directory / segment_name(first_index)
    data = encode_segment_header(header)
    records = 0
    if opening is not None:
        # What precedes the segment is synced before the segment is made.
        data += encode_records((opening(),), first_index, first_index - 1, header.salt)
        records = 1
    try:
        with publishing(path) as fd:
            write_all(fd, data)
    except OSError as error:
        if is_full(error):
            raise full_error(directory, error) from error
        raise
    return Segment(path=path, header=header, size=len(data), last_index=first_index - 1 + records)


def cut(segment: Segment) -> None:
    """Cut a torn last write off; none of it was ever acknowledged. Or zeros written ahead. What is
    left is durable."""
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
