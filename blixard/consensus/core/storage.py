"""Defines the core's read interface to the durable log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from blixard.consensus.core.messages import ConfState, Entry, HardState, Snapshot

NO_LIMIT = 2**63 - 1

# Added to the size of each entry, so that size limits also bound the number of empty entries.
ENTRY_OVERHEAD_BYTES = 16


def count_fitting(entries: Sequence[Entry], max_bytes: int) -> int:
    """Return how many of ``entries`` fit in ``max_bytes``. The first counts even if too big."""
    if max_bytes >= NO_LIMIT:
        return len(entries)
    size = 0
    for count, entry in enumerate(entries):
        size += len(entry.data) + ENTRY_OVERHEAD_BYTES
        if size > max_bytes and count:
            return count
    return len(entries)


class LogStorage(Protocol):
    """Read access to the log for the core. Only the driver writes, as each `Ready` instructs.

    `term` and the index methods are called for every message and must be served from memory.
    `entries` may block on disk, for a lagging follower or for the replay after a restart.

    The log consists of a snapshot that ends at ``first_index() - 1`` (0 if there is none) and the
    consecutive entries ``first_index()`` to ``last_index()``.
    """

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the hard state and the configuration at `Config.applied`. Read once at startup."""

    def entries(self, lo: int, hi: int, max_bytes: int) -> Sequence[Entry]:
        """Return the longest prefix of [lo, hi) that fits in ``max_bytes``.

        The first entry is returned even if it exceeds the limit.

        Raises `Compacted` if ``lo < first_index()`` and `Unavailable` if ``hi > last_index() + 1``.
        """

    def term(self, index: int) -> int:
        """Return the term of entry ``index``, which may be the snapshot's last entry.

        Raises `Compacted` before ``first_index() - 1`` and `Unavailable` after ``last_index()``.
        """

    def first_index(self) -> int:
        """Return the first index that `entries` can return; 1 for a new log."""

    def last_index(self) -> int:
        """Return the last index in the log, or ``first_index() - 1`` if there are no entries."""

    def snapshot(self) -> Snapshot:
        """Return a snapshot of applied state for a follower that needs compacted entries.

        The snapshot's index is at least ``first_index() - 1``. Raises `SnapshotUnavailable`.
        """
