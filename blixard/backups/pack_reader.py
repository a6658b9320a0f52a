"""Reads and verifies the chunks in a backup store's pack files. Every function blocks.

A pack in which a chunk or the table of chunks is corrupt gets marked as damaged in the store.
"""

from __future__ import annotations

import errno
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import NamedTuple

from blixard.backups import marks
from blixard.backups.directory import StoreDirectory
from blixard.backups.packs import CorruptDataError, PackEntry
from blixard.backups.store_io.protocol import BucketError, Reply
from blixard.backups.store_io.ranges import PREFETCH_BYTES_MAX, merge_ranges
from blixard.backups.store_io.tasks import (
    TASK_CHUNKS,
    Output,
    ReadChunks,
)

PACK_REMOVED_ERRORS = {errno.ENOENT, errno.ESTALE}
"""The errors for a pack that another node has removed."""

_PREFETCHES_MAX = 32


class Destination(NamedTuple):
    """Where the IO process puts the intact chunks. The fields are those of `ReadChunks`."""

    output: Output
    offsets: Mapping[bytes, Sequence[int]] | None = None
    disk: int = -1
    disk_bytes: int = 0

    def task(self, entries: Sequence[PackEntry]) -> ReadChunks:
        """Return the task that reads these chunks."""
        offsets = [] if self.offsets is None else [self.offsets[each.digest] for each in entries]
        return ReadChunks(entries, self.output, offsets, self.disk, self.disk_bytes)


VERIFY_ONLY, TO_DAEMON = Destination(Output.DISCARD), Destination(Output.RETURN)


class IntactChunk(NamedTuple):
    """A verified chunk and its plain length. `data` is empty unless it was read `TO_DAEMON`."""

    entry: PackEntry
    length: int
    data: bytes


Batch = dict[bytes, IntactChunk]
_Group = tuple[str, Sequence[PackEntry]]


class _PlannedRead(NamedTuple):
    """A range of a pack that one request reads, and the wanted chunks in that range."""

    pack: str
    offset: int
    length: int
    entries: Sequence[PackEntry]


class PackReader:
    """Plans the reads of one job, which the threads of the IO process perform.

    :param on_damage: called with the name of each pack that turns out to be damaged.
    """

    def __init__(
        self, directory: StoreDirectory, on_damage: Callable[[str], None] = lambda pack: None
    ) -> None:
        self._directory, self._on_damage = directory, on_damage
        self.read_bytes = 0

    def stream(self, groups: Iterable[_Group], destination: Destination) -> Iterator[Batch]:
        """Yield the intact chunks in small batches, while the later batches are already being read.

        :param groups: packs, each with entries in the order of the file.
        """
        pipeline = self._directory.pipeline
        # The first tasks run while the later packs are still being planned.
        planned = (read for pack, entries in groups for read in _plan_reads(pack, entries))
        first = list(islice(planned, 2))
        if len(first) == 1 and len(first[0].entries) <= TASK_CHUNKS:
            pack, _, _, entries = first[0]
            run = partial(self._run_task, pack, entries, destination)
            yield self._collect(pack, entries, destination, run)
            return
        started = deque[Callable[[], Batch]]()
        for pack, entries in self._prefetching(chain(first, planned)):
            task = pipeline.start(destination.task(entries), self._directory.pack_path(pack))
            finish = partial(pipeline.finish, task)
            started.append(partial(self._collect, pack, entries, destination, finish))
            if len(started) > pipeline.depth:
                yield started.popleft()()
        while started:
            yield started.popleft()()

    def count_intact(self, pack: str, entries: Sequence[PackEntry]) -> int:
        """Verify chunks, and return how many of them are intact."""
        return sum(map(len, self.stream([(pack, entries)], VERIFY_ONLY)))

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
            self.count_intact(pack, entries)

    def _prefetching(self, planned: Iterator[_PlannedRead]) -> Iterator[_Group]:
        """Yield the entries of each task, while the store already fetches the later ranges."""
        started, room = deque[_PlannedRead](), PREFETCH_BYTES_MAX
        waiting = next(planned, None)
        while waiting or started:
            while waiting and len(started) < _PREFETCHES_MAX and waiting.length <= room:
                read, waiting = waiting, next(planned, None)
                started.append(read)
                room -= read.length
                self._directory.heartbeat()
                self._directory.pack_path(read.pack).prefetch(read.offset, read.length)
            read = started.popleft()
            room += read.length
            for start in range(0, len(read.entries), TASK_CHUNKS):
                yield read.pack, read.entries[start : start + TASK_CHUNKS]

    def _run_task(self, pack: str, entries: Sequence[PackEntry], destination: Destination) -> Reply:
        pipeline, path = self._directory.pipeline, self._directory.pack_path(pack)
        if destination.output is Output.DISK:
            return pipeline.finish(pipeline.start(destination.task(entries), path))
        return pipeline.run(destination.task(entries), path)

    def _collect(
        self,
        pack: str,
        entries: Sequence[PackEntry],
        destination: Destination,
        wait: Callable[[], Reply],
    ) -> Batch:
        """Wait for a task, and read each chunk that has failed once more on its own."""
        self._directory.heartbeat()
        try:
            chunks = self._intact_chunks(entries, wait())
        except BucketError:  # the request has been retried already
            raise
        except FileNotFoundError:
            return {}
        except OSError:
            chunks = {}
        for entry in entries:
            if entry.digest not in chunks:
                chunks |= self._read_again(pack, entry, destination)
        return chunks

    def _read_again(self, pack: str, entry: PackEntry, destination: Destination) -> Batch:
        run = partial(self._run_task, pack, [entry], destination)
        try:
            chunks = self._intact_chunks([entry], self._directory.retry_on_eio(run))
        except OSError as error:
            if error.errno not in PACK_REMOVED_ERRORS:
                raise
            return {}
        except CorruptDataError:
            chunks = {}
        if not chunks:
            self._mark_damaged(pack)
        return chunks

    def _intact_chunks(self, entries: Sequence[PackEntry], reply: Reply) -> Batch:
        self.read_bytes += sum(entry.length for entry in entries)
        chunks = map(IntactChunk, entries, reply.numbers, reply.names or [b""] * len(entries))
        return {chunk.entry.digest: chunk for chunk in chunks if chunk.length}

    def _mark_damaged(self, pack: str) -> None:
        marks.mark_pack_damaged(self._directory, pack)
        self._on_damage(pack)


def _plan_reads(pack: str, entries: Sequence[PackEntry]) -> Iterator[_PlannedRead]:
    ranges = [(entry.offset, entry.length) for entry in entries]
    for start, end in merge_ranges(ranges, sum(ranges[-1]) if ranges else 0):
        wanted = entries[bisect_left(ranges, (start, 0)) : bisect_left(ranges, (end, 0))]
        yield _PlannedRead(pack, start, end - start, wanted)
