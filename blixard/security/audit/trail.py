"""Buffers audit records and writes them to a node's two hash chains: changes and denied calls.

Committed changes are written lazily, because the consensus log already holds them. After a crash,
the node replays that log, and records the entries that are missing from the chain. An entry has to
reach the chain before a snapshot removes it from the consensus log, which
`AuditTrail.flush_through` ensures. Denied calls are not in the consensus log. They are buffered
until the next flush, and identical denials are merged into one record.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from heapq import merge
from pathlib import Path

from msgspec.structs import replace

from blixard.fileio.sync import sync_directory
from blixard.model.audit import CHANGES, DENIED, AuditChain, AuditEvent
from blixard.security import keyfiles
from blixard.security.audit import files
from blixard.security.audit.backwards import read_backwards
from blixard.security.audit.chain import BrokenChain
from blixard.security.audit.denied_reads import DeniedReadLimiter
from blixard.security.audit.files import ROTATE_BYTES, ChainFiles
from blixard.security.audit.index import ChainIndex, Query

CHAIN_NAMES = (CHANGES, DENIED)
_Key = tuple[str, ...]


class AuditTrail:
    """A node's audit log. Records are added on the event loop. Blocking methods are marked.

    :param keep_bytes: size limit per chain, beyond which the oldest files are removed. None keeps
        all files.

    The owner can set the attribute `on_pending`, which is called on the event loop when there are
    records to flush.
    """

    def __init__(
        self, directory: Path, *, rotate_bytes: int = ROTATE_BYTES, keep_bytes: int | None = None
    ) -> None:
        self.directory = directory
        self.on_pending: Callable[[], None] = lambda: None
        self._changes, self._denied = (
            ChainFiles(directory, name, rotate_bytes=rotate_bytes, keep_bytes=keep_bytes)
            for name in CHAIN_NAMES
        )
        self._indexes = {name: ChainIndex(directory, name) for name in CHAIN_NAMES}
        self._pending: list[AuditEvent] = []
        self._pending_denials: dict[_Key, AuditEvent] = {}
        self._denied_reads = DeniedReadLimiter()
        self._index = 0
        self._flush_lock = threading.Lock()
        self._buffer_lock = threading.Lock()

    def open(self) -> None:
        """Find the ends of the chains. Blocking.

        :raises BlixardError: FAILED_PRECONDITION if the end of a chain fails verification.
        :raises OSError: if files cannot be read or written.
        """
        self.directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self.directory.parent)
        keyfiles.remove_temporary_files(self.directory)
        for chain in (self._changes, self._denied):
            chain.open()
        self._index = self._changes.index

    @property
    def index(self) -> int:
        """The log index up to which changes have been added."""
        return self._index

    def record_change(self, index: int, event: AuditEvent | None) -> None:
        """Record that log entry `index` was applied. `event` is None if it needs no record."""
        with self._buffer_lock:
            self._index = index
            if event is None:
                return
            self._pending.append(replace(event, chain=CHANGES, index=index))
        self.on_pending()

    def record_denial(self, event: AuditEvent) -> None:
        """Record a call that was denied before it could change the state."""
        with self._buffer_lock:
            _merge(self._pending_denials, replace(event, chain=DENIED))
        self.on_pending()

    def record_denied_read(self, event: AuditEvent) -> None:
        """Record a denied read. Such records are rate-limited, because there can be very many."""
        with self._buffer_lock:
            due = self._denied_reads.add(event)
            for attempt in due:
                _merge(self._pending_denials, replace(attempt, chain=DENIED))
        if due:
            self.on_pending()

    def flush_all(self) -> None:
        """Flush all records, including the denied reads that were only counted so far."""
        with self._buffer_lock:
            for event in self._denied_reads.drain_counts():
                _merge(self._pending_denials, replace(event, chain=DENIED))
        self.flush()

    def flush(self) -> None:
        """Write the buffered records durably. Blocking; may be called from any thread.

        :raises OSError: if writing fails. Unwritten records are kept for the next flush.
        """
        with self._flush_lock:
            with self._buffer_lock:
                pending, index = list(self._pending), self._index
                denials, self._pending_denials = self._pending_denials, {}
            try:
                if pending or index > self._changes.index:
                    self._changes.append(pending, index)
                    with self._buffer_lock:
                        del self._pending[: len(pending)]
                if denials:
                    by_time = sorted(denials.values(), key=lambda event: event.at_ms)
                    self._denied.append(by_time, 0)
                    denials = {}
            finally:
                if denials:
                    with self._buffer_lock:
                        for event in self._pending_denials.values():
                            _merge(denials, event)
                        self._pending_denials = denials

    def flush_through(self, index: int) -> None:
        """Write the changes up to `index` before a snapshot compacts the consensus log. Blocking.

        Every applied entry up to `index` has already been passed to `record_change`, except for
        entries that are internal to the consensus engine. Those entries need no record, so the
        chain is marked as complete up to `index`.

        :raises OSError: if writing fails. The log must not be compacted in that case.
        """
        with self._buffer_lock:
            self._index = max(self._index, index)
        self.flush()
        assert self._changes.index >= index, "a snapshot covers only applied entries"

    def read(self) -> Iterator[AuditEvent]:
        """Return the records of both chains, merged by time. Blocking.

        :raises BrokenChain: if a record fails verification.
        :raises OSError: if files cannot be read.
        """
        chains = [files.read(self.directory, name) for name in CHAIN_NAMES]
        return merge(*chains, key=lambda event: event.at_ms)

    def read_backwards(self, names: Sequence[str] = CHAIN_NAMES) -> Iterator[AuditEvent]:
        """Return the records of the named chains, newest first.

        Blocking. Raises the same errors as `read`.
        """
        chains = [read_backwards(self.directory, name) for name in names]
        return merge(*chains, key=lambda event: event.at_ms, reverse=True)

    def search(
        self, query: Query, names: Sequence[str] = CHAIN_NAMES, *, newest_first: bool = False
    ) -> Iterator[AuditEvent]:
        """Return the selected records of the named chains, merged by time.

        Blocking. Raises the same errors as `read`.
        """
        chains = [self._indexes[name].search(query, newest_first=newest_first) for name in names]
        return merge(*chains, key=lambda event: event.at_ms, reverse=newest_first)

    def maintain_indexes(self) -> None:
        """Prepare later searches, by one file of each chain. Blocking."""
        for index in self._indexes.values():
            with suppress(OSError, BrokenChain):  # A search or a verification reports these.
                index.maintain()

    def changes_backwards(self, select: Callable[[bytes], bool]) -> Iterator[AuditEvent]:
        """Return the changes whose lines `select` accepts, newest first. See `read_backwards`."""
        return read_backwards(self.directory, CHANGES, select)

    def changes_from(self, index: int) -> Iterator[AuditEvent]:
        """Return the changes from log index `index` on.

        Blocking. Raises the same errors as `read`.
        """
        return files.read_from(self.directory, CHANGES, index)

    def verify(self) -> tuple[AuditChain, ...]:
        """Flush and verify both chains. Blocking.

        :raises OSError: on I/O errors.
        """
        self.flush()
        return tuple(files.verify(self.directory, name) for name in CHAIN_NAMES)


def _merge(into: dict[_Key, AuditEvent], event: AuditEvent) -> None:
    caller, target = (event.principal, event.caller, event.address), (event.resource, event.tenant)
    key = (*caller, event.method, *target, event.code, *event.fields)
    old = into.get(key)
    into[key] = event if old is None else replace(old, count=old.count + event.count)
