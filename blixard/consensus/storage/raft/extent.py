"""Reads a range of consecutive entries from one segment file of the Raft log."""

from __future__ import annotations

import os
from dataclasses import dataclass

from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import Entry
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft.record import decode_payload
from blixard.consensus.storage.segment import Segment, corruption_error


@dataclass(frozen=True, slots=True)
class Extent:
    """Entries ``first`` to ``first + len(offsets) - 1``, whose records lie in one segment."""

    segment: Segment
    first: int
    offsets: tuple[int, ...]
    end: int


def read_extent(extent: Extent) -> list[Entry]:
    """Read the entries from disk and verify their checksums.

    Raises INTERNAL if the entries are corrupt, `StorageError` if they cannot be read, and
    `Compacted` if their segment has been deleted.
    """
    segment, start = extent.segment, extent.offsets[0]
    try:
        fd = os.open(segment.path, os.O_RDONLY)
    except FileNotFoundError:
        raise Compacted(extent.first) from None  # deleted since the lookup
    except OSError as error:
        raise _read_error(segment, error) from error
    try:
        data = os.pread(fd, extent.end - start, start)
    except OSError as error:
        raise _read_error(segment, error) from error
    finally:
        os.close(fd)
    entries: list[Entry] = []
    for index, offset in enumerate(extent.offsets, start=extent.first):
        entry = decode_payload(segment.record_at(data, start, offset).payload)
        if not isinstance(entry, Entry) or entry.index != index:
            raise corruption_error(
                segment.path, offset, f"entry {index} is not at its recorded offset"
            )
        entries.append(entry)
    return entries


def _read_error(segment: Segment, error: OSError) -> StorageError:
    return StorageError(f"{segment.path}: failed to read entries: {error}")
