"""Downloads ranges of objects in parallel, before the daemon asks for their data."""

from __future__ import annotations

import threading
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, Future
from functools import partial
from typing import NamedTuple

from blixard.backups.cipher import Buffer
from blixard.backups.store_io.ranges import PREFETCH_BYTES_MAX, merge_ranges
from blixard.backups.store_io.s3.client import BucketClient, Version

TAIL_BYTES = 64 << 10
"""The end of a pack that usually contains its whole table."""
_PREFETCHES_MAX = 64


class _Span(NamedTuple):
    key: str
    version: str
    start: int
    end: int


class Downloads:
    """The reads of one job. Any thread may call each method."""

    def __init__(self, client: BucketClient, executor: Executor) -> None:
        self._client, self._executor = client, executor
        self._prefetched: dict[_Span, Future[bytes]] = {}
        self._lock = threading.Lock()

    def clear(self) -> None:
        """Forget the prefetched ranges."""
        with self._lock:
            self._prefetched.clear()

    def prefetch(self, key: str, version: Version, offset: int, length: int) -> None:
        """Start to download a range. The oldest prefetched ranges make room for it."""
        span = _Span(key, version.id, offset, min(offset + length, version.size))
        if span.start >= span.end:
            return
        with self._lock:
            kept = self._prefetched
            download = kept.pop(span, None)
            kept[span] = download or self._executor.submit(self._client.get, *span)
            while (
                len(kept) > _PREFETCHES_MAX
                or sum(each.end - each.start for each in kept) > PREFETCH_BYTES_MAX
            ):
                del kept[next(iter(kept))]  # not cancelled, because a started read may need it

    def prefetch_tails(self, objects: Iterable[tuple[str, Version]]) -> None:
        """Start to download the end of each object."""
        for key, version in objects:
            self.prefetch(key, version, max(0, version.size - TAIL_BYTES), TAIL_BYTES)

    def read(self, key: str, version: Version, ranges: Sequence[tuple[int, int]]) -> list[bytes]:
        """Return the data of each (offset, length) range, shortened if the object ends first."""
        return list(map(bytes, self.start_read(key, version, ranges)()))

    def start_read(
        self, key: str, version: Version, ranges: Sequence[tuple[int, int]]
    ) -> Callable[[], list[Buffer]]:
        """Start a `read`, and return a function that waits for its result."""
        spans = [_Span(key, version.id, *each) for each in merge_ranges(ranges, version.size)]
        with self._lock:
            downloads = {span: self._download(span) for span in spans}
        return partial(self._finish_read, version, ranges, downloads)

    def _finish_read(
        self,
        version: Version,
        ranges: Sequence[tuple[int, int]],
        downloads: dict[_Span, tuple[int, Future[bytes]]],
    ) -> list[Buffer]:
        try:
            pieces = [
                (start, memoryview(download.result())) for start, download in downloads.values()
            ]
        except OSError:
            # Forget the failed downloads, so that a retry makes new requests.
            key = next(iter(downloads)).key
            with self._lock:
                for span in [span for span in self._prefetched if span.key == key]:
                    del self._prefetched[span]
            raise
        starts = [span.start for span in downloads]

        def cut(offset: int, length: int) -> Buffer:
            if not length or offset >= version.size:
                return b""
            start, data = pieces[bisect_right(starts, offset) - 1]
            return data[offset - start : offset - start + length]

        return [cut(*each) for each in ranges]

    def _download(self, wanted: _Span) -> tuple[int, Future[bytes]]:
        """Return a download that contains the span, and the offset at which it starts."""
        for span, download in self._prefetched.items():
            is_same_object = (span.key, span.version) == (wanted.key, wanted.version)
            if is_same_object and span.start <= wanted.start and wanted.end <= span.end:
                return span.start, download
        return wanted.start, self._executor.submit(self._client.get, *wanted)
