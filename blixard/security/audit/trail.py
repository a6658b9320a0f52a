"""The two chains of a node, and the records on their way into them.

What was committed is written down lazily: the consensus log has it already, and after a crash
the entries that the chain lacks are applied again and recorded then. Only before a snapshot
takes entries out of the log must they be in the chain: `complete` sees to that. Denied calls
stand in no log; they wait for the next flush, and equal ones meanwhile become one record.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from heapq import merge
from pathlib import Path

from msgspec.structs import replace

from blixard.model.audit import CHANGES, DENIED, AuditChain, AuditEvent
from blixard.security import keyfiles
from blixard.security.audit import files
from blixard.security.audit.attempts import Attempts
from blixard.security.audit.files import ROTATE_BYTES, ChainFiles

NAMES = (CHANGES, DENIED)
_Key = tuple[str, ...]


class Trail:
    """Records are handed in on the event loop; everything that blocks says so.

    :param keep_bytes: of each chain, the oldest files beyond that are removed; None: never.
    :param on_pending: called on the event loop when there is something to flush.
    """

    def __init__(
        self, directory: Path, *, rotate_bytes: int = ROTATE_BYTES, keep_bytes: int | None = None
    ) -> None:
        self.directory = directory
        self.on_pending: Callable[[], None] = lambda: None
        self._changes, self._denied = (
            ChainFiles(directory, name, rotate_bytes=rotate_bytes, keep_bytes=keep_bytes)
            for name in NAMES
        )
        self._pending: list[AuditEvent] = []
        self._refused: dict[_Key, AuditEvent] = {}
        self._attempts = Attempts()
        self._index = 0
        self._flushing = threading.Lock()
        self._handing = threading.Lock()

    def open(self) -> None:
        """Find the ends of the chains. Blocking.

        :raises BlixardError: FAILED_PRECONDITION where a chain's end is not what was written.
        :raises OSError: where files cannot be read or written.
        """
        self.directory.mkdir(mode=0o700, exist_ok=True)
        keyfiles.sync_directory(self.directory.parent)
        keyfiles.sweep(self.directory)
        for chain in (self._changes, self._denied):
            chain.open()
        self._index = self._changes.index

    @property
    def index(self) -> int:
        """The log entry up to which changes were handed in."""
        return self._index

    def changed(self, index: int, event: AuditEvent | None) -> None:
        """Log entry `index` was applied; `event` None: there is nothing to record of it."""
        with self._handing:
            self._index = index
            if event is None:
                return
            self._pending.append(replace(event, chain=CHANGES, index=index))
        self.on_pending()

    def denied(self, event: AuditEvent) -> None:
        """A call was refused before it could be a change."""
        with self._handing:
            _merge(self._refused, replace(event, chain=DENIED))
        self.on_pending()

    def looked(self, event: AuditEvent) -> None:
        """A call was refused that would have changed nothing: there may be very many of them."""
        with self._handing:
            taken = self._attempts.take(event)
            for one in taken:
                _merge(self._refused, replace(one, chain=DENIED))
        if taken:
            self.on_pending()

    def flush_all(self) -> None:
        """As `flush`, with the attempts that were only counted so far."""
        with self._handing:
            for event in self._attempts.counted():
                _merge(self._refused, replace(event, chain=DENIED))
        self.flush()

    def flush(self) -> None:
        """Make durable what was handed in. Blocking, from any thread.

        :raises OSError: what could not be written is kept for the next time.
        """
        with self._flushing:
            with self._handing:
                pending, index = list(self._pending), self._index
                refused, self._refused = self._refused, {}
            try:
                if pending or index > self._changes.index:
                    self._changes.append(pending, index)
                    with self._handing:
                        del self._pending[: len(pending)]
                if refused:
                    by_time = sorted(refused.values(), key=lambda event: event.at_ms)
                    self._denied.append(by_time, 0)
                    refused = {}
            finally:
                if refused:
                    with self._handing:
                        for event in self._refused.values():
                            _merge(refused, event)
                        self._refused = refused

    def complete(self, index: int) -> None:
        """Before a snapshot replaces the log up to `index`: the chain must have it. Blocking.

        What was applied up to there was handed in; the last entries may have been the consensus
        engine's own, of which nobody hears.

        :raises OSError: the log must stay as it is.
        """
        with self._handing:
            self._index = max(self._index, index)
        self.flush()
        assert self._changes.index >= index, "a snapshot is of entries that were applied"

    def read(self) -> Iterator[AuditEvent]:
        """The records of both chains by time. Blocking. :raises Broken: OSError."""
        chains = [files.read(self.directory, name) for name in NAMES]
        return merge(*chains, key=lambda event: event.at_ms)

    def changes_from(self, index: int) -> Iterator[AuditEvent]:
        """The changes from that log entry on. Blocking. :raises Broken: OSError."""
        return files.read_from(self.directory, CHANGES, index)

    def verify(self) -> tuple[AuditChain, ...]:
        """Both chains, read as a whole. Blocking. :raises OSError:"""
        self.flush()
        return tuple(files.verify(self.directory, name) for name in NAMES)


def _merge(into: dict[_Key, AuditEvent], event: AuditEvent) -> None:
    who, about = (event.principal, event.caller, event.address), (event.resource, event.tenant)
    key = (*who, event.method, *about, event.code)
    old = into.get(key)
    into[key] = event if old is None else replace(old, count=old.count + event.count)
