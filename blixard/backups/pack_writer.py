"""Collects a job's new chunks into packs. Every function blocks.

The chunks themselves stay in the store's IO process, which writes one pack while it encodes the
chunks of the next pack.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Protocol

from blixard.backups import packs
from blixard.backups.directory import StoreDirectory
from blixard.backups.packs import PackEntry
from blixard.backups.store_io.path import StorePath
from blixard.backups.store_io.pipeline import Pipeline, StartedTask
from blixard.backups.store_io.protocol import Reply
from blixard.backups.store_io.tasks import EncodeChunks
from blixard.model.errors import BlixardError

RESERVE_BYTES = 8 << 20
"""Space that writers leave free, because pruning writes new packs before it frees old packs."""


class Publisher(Protocol):
    """Adds packs to a store: a lease on a directory, or a writer to a bucket."""

    token: str
    """The random start of the names of this writer's packs."""

    def start_pack(
        self, pipeline: Pipeline, path: StorePath, digests: Sequence[bytes]
    ) -> Callable[[], Reply]:
        """Start a `WritePack` task, and return a function that publishes the pack atomically."""


class PackWriter:
    """Writes chunks in the order in which they were added. They are durable after `flush`.

    :param publisher: None if the job adds no chunks.
    :param on_written: called with the name, the size and the table of each published pack.
    """

    def __init__(
        self,
        directory: StoreDirectory,
        publisher: Publisher | None,
        on_written: Callable[[str, int, list[PackEntry]], None],
    ) -> None:
        self._directory, self._publisher, self._on_written = directory, publisher, on_written
        self.reserve_bytes = RESERVE_BYTES
        self.unflushed: dict[bytes, str] = {}
        """The pack of each added chunk that is not published yet; '' while it is being encoded."""
        self._encoding: deque[tuple[StartedTask, Sequence[bytes]]] = deque()
        self._next_digests: list[bytes] = []
        self._next_bytes = self._pack_count = 0
        self._writing: tuple[str, Callable[[], Reply]] | None = None
        self._failure: Exception | None = None

    def encode(self, task: EncodeChunks) -> None:
        """Add the chunks of a task. None of them may be in `unflushed`."""
        with self._failing_permanently():
            self.unflushed.update(dict.fromkeys(task.digests, ""))
            self._encoding.append((self._directory.pipeline.start(task), task.digests))
            self._finish_encoding(self._directory.pipeline.depth)

    def add_held(self, lengths: Iterable[tuple[bytes, int]]) -> None:
        """Add encoded chunks that the IO process holds, each with its digest and its length."""
        with self._failing_permanently():
            name = self._next_name()
            for digest, length in lengths:
                self.unflushed[digest] = name
                self._next_digests.append(digest)
                self._next_bytes += length
                if packs.is_full(self._next_bytes, len(self._next_digests)):
                    self._start_pack()
                    name = self._next_name()

    def flush(self) -> None:
        """Publish all added chunks."""
        with self._failing_permanently():
            self._finish_encoding(0)
            if self._next_digests:
                self._start_pack()
            self._finish_pack()

    def close(self) -> None:
        """Wait for the pack that is being written, whose draft would outlast the job's lease."""
        with suppress(OSError, BlixardError):
            self._finish_pack()

    def _finish_encoding(self, tasks_left: int) -> None:
        while len(self._encoding) > tasks_left:
            task, digests = self._encoding.popleft()
            self.add_held(zip(digests, self._directory.pipeline.finish(task).numbers, strict=True))

    def _next_name(self) -> str:
        assert self._publisher is not None, "a writer holds a lease"
        return f"{self._publisher.token}-{self._pack_count:06x}"

    def _start_pack(self) -> None:
        assert self._publisher is not None
        directory, name, digests = self._directory, self._next_name(), self._next_digests
        self._finish_pack()
        directory.heartbeat()
        free = directory.free_bytes()
        if free is not None and free < self._next_bytes + self.reserve_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        publish = self._publisher.start_pack(directory.pipeline, directory.pack_path(name), digests)
        self._writing, self._next_digests, self._next_bytes = (name, publish), [], 0
        self._pack_count += 1

    def _finish_pack(self) -> None:
        if self._writing is None:
            return
        (name, publish), self._writing = self._writing, None
        reply = publish()
        entries = packs.table_entries(reply.names[0], self._directory.cipher)
        self._on_written(name, reply.numbers[0], entries)
        for entry in entries:
            del self.unflushed[entry.digest]

    @contextmanager
    def _failing_permanently(self) -> Iterator[None]:
        """Repeat the first error in every later call, so that no manifest follows a lost pack.

        The caller that gets the error may have been cancelled, while its job continues.
        """
        if self._failure is not None:
            raise self._failure
        try:
            yield
        except Exception as error:
            self._failure = error
            raise
