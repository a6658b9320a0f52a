"""Reads ranges of objects with few requests, because each request costs time and money."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Executor, Future
from itertools import islice

from blixard.backups.store_io.s3.client import BucketClient, Version

GAP_BYTES_MAX = 256 << 10
"""Two ranges with at most this gap between them are read with one request."""
SEGMENT_BYTES = 4 << 20
_SEQUENTIAL_BYTES = 2 << 20
"""Consecutive reads of this total length count as sequential, and start the read-ahead."""
_SEGMENTS_AHEAD = 2
_SEGMENTS_KEPT = 6
TAIL_BYTES = 64 << 10
"""The end of a pack that usually contains its whole table."""
_TAILS_KEPT = 32


def merge_ranges(ranges: Sequence[tuple[int, int]], size: int) -> list[tuple[int, int]]:
    """Return sorted (start, end) spans that cover the (offset, length) ranges within `size`."""
    spans: list[tuple[int, int]] = []
    for offset, length in sorted(ranges):
        end = min(offset + length, size)
        if offset >= end:
            continue
        if spans and offset - spans[-1][1] <= GAP_BYTES_MAX:
            spans[-1] = (spans[-1][0], max(end, spans[-1][1]))
        else:
            spans.append((offset, end))
    return spans


class Downloads:
    """The reads of one job."""

    def __init__(self, client: BucketClient, executor: Executor) -> None:
        self._client, self._executor = client, executor
        self._segments: dict[tuple[str, str, int], Future[bytes]] = {}
        self._tails: dict[tuple[str, str], Future[bytes]] = {}
        self._run = ("", 0, 0)
        """The key, the start and the end of the latest consecutive reads."""

    def prefetch_tails(self, objects: Iterable[tuple[str, Version]]) -> None:
        """Start to download the end of each object, for later reads."""
        for key, version in objects:
            if version.size and (key, version.id) not in self._tails:
                start = max(0, version.size - TAIL_BYTES)
                tail = self._executor.submit(self._client.get, key, version.id, start, version.size)
                self._tails[key, version.id] = tail
        while len(self._tails) > _TAILS_KEPT:
            del self._tails[next(iter(self._tails))]

    def read(
        self,
        key: str,
        version: Version,
        ranges: Sequence[tuple[int, int]],
        following: Sequence[tuple[str, Version]] = (),
    ) -> list[bytes]:
        """Return the data of each (offset, length) range, shortened if the object ends first.

        :param following: the objects in which the read-ahead continues after this object.
        """
        pieces: dict[int, Future[bytes]] = {}
        tail, tail_start = self._tails.get((key, version.id)), max(0, version.size - TAIL_BYTES)
        for start, end in merge_ranges(ranges, version.size):
            first, last = start // SEGMENT_BYTES, (end - 1) // SEGMENT_BYTES
            is_sequential = self._extend_run(key, start, end) >= _SEQUENTIAL_BYTES
            numbers = range(first, last + 1)
            if tail is not None and start >= tail_start:
                pieces[tail_start] = tail
            elif is_sequential or all((key, version.id, n) in self._segments for n in numbers):
                pieces |= {n * SEGMENT_BYTES: self._segment(key, version, n) for n in numbers}
            else:
                pieces[start] = self._executor.submit(self._client.get, key, version.id, start, end)
            if is_sequential:
                segments = _segments_of([(key, version), *following])
                for segment in islice(segments, last + 1, last + 1 + _SEGMENTS_AHEAD):
                    self._segment(*segment)
        while len(self._segments) > _SEGMENTS_KEPT:
            del self._segments[next(iter(self._segments))]
        try:
            data = {start: piece.result() for start, piece in sorted(pieces.items())}
        except OSError:
            # Forget the failed downloads, so that a retry makes new requests.
            self._segments.clear()
            self._tails.clear()
            raise
        return _cut(data, ranges, version.size)

    def _extend_run(self, key: str, start: int, end: int) -> int:
        """Record a read, and return the length of the consecutive reads that end with it."""
        run_key, run_start, run_end = self._run
        if key != run_key or not 0 <= start - run_end <= GAP_BYTES_MAX:
            run_start = start
        self._run = (key, run_start, end)
        return end - run_start

    def _segment(self, key: str, version: Version, number: int) -> Future[bytes]:
        if (key, version.id, number) not in self._segments:
            start = number * SEGMENT_BYTES
            end = min(start + SEGMENT_BYTES, version.size)
            download = self._executor.submit(self._client.get, key, version.id, start, end)
            self._segments[key, version.id, number] = download
        return self._segments[key, version.id, number]


def _segments_of(objects: Iterable[tuple[str, Version]]) -> Iterator[tuple[str, Version, int]]:
    for key, version in objects:
        for number in range(-(-version.size // SEGMENT_BYTES)):
            yield key, version, number


def _cut(pieces: dict[int, bytes], ranges: Sequence[tuple[int, int]], size: int) -> list[bytes]:
    """Cut the ranges out of downloaded pieces, which are sorted by their start and may overlap."""
    starts, results = list(pieces), []
    for offset, length in ranges:
        position, end, parts = offset, min(offset + length, size), []
        while position < end:
            start = next(
                start
                for start in reversed(starts[: bisect_right(starts, position)])
                if position < start + len(pieces[start])
            )
            parts.append(pieces[start][position - start : end - start])
            position += len(parts[-1])
        results.append(b"".join(parts))
    return results
