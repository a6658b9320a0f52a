"""Batches committed entries for agent nodes, which copy the log without being Raft members.

Each batch is encoded once, as frames of limited size, and is shared by all agents that need it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from blixard.consensus.agent.updates import FRAME_BYTES, Update, encode_frames
from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.storage import LogStorage

RECENT_BYTES = 8 * 1024 * 1024
"""Size of the cache of recent batches. Agents that lag further are served from the log."""

_OLDER_BATCHES_MAX = 8


@dataclass(frozen=True)
class Batch:
    """The encoded frames for the entries from `first` to `last`, inclusive."""

    first: int
    last: int
    frames: tuple[bytes, ...]

    @property
    def size(self) -> int:
        """The total size of the frames in bytes."""
        return sum(map(len, self.frames))


class BatchCache:
    """Caches the most recent batches, and a few older batches that lagging agents need.

    :param head: returns the current leader, term and commit index, in an `Update` with no entries.
    """

    def __init__(self, log: LogStorage, head: Callable[[], Update]) -> None:
        self._log = log
        self._head = head
        self._recent: deque[Batch] = deque()
        self._bytes = 0
        self._older_batches: dict[int, asyncio.Future[Batch]] = {}
        self.end = 0
        """The index of the last entry that has been put in a batch."""

    def reset(self, index: int) -> None:
        """Clear the cache. The next batch starts after ``index``."""
        self._recent.clear()
        self._older_batches.clear()
        self._bytes, self.end = 0, index

    def add_batch(self, applied: int) -> None:
        """Create the next batch. The batch ends at or before the index ``applied``."""
        try:
            batch = self._build_batch(self.end + 1, applied, self._head())
        except Compacted:
            # A snapshot has replaced the entries, so the agents must be sent that snapshot.
            self.reset(applied)
            return
        self._recent.append(batch)
        self._bytes += batch.size
        while self._bytes > RECENT_BYTES and len(self._recent) > 1:
            self._bytes -= self._recent.popleft().size
        self.end = batch.last

    async def batch_after(self, index: int) -> Batch:
        """Return the batch that contains entry ``index + 1``. ``index`` must be below `end`.

        The batch may also contain entries that the agent already has. Sending such a batch puts a
        lagging agent on the same batch boundary as the other agents, so that all share later
        batches. Raises `Compacted` if the entry is no longer in the log.
        """
        for batch in reversed(self._recent):
            if batch.first <= index + 1:
                if index < batch.last:
                    return batch
                break
        return await self._read_older(index + 1)

    async def _read_older(self, first: int) -> Batch:
        pending_read = self._older_batches.get(first)
        if pending_read is None:
            if len(self._older_batches) >= _OLDER_BATCHES_MAX:
                del self._older_batches[next(iter(self._older_batches))]
            read = partial(self._build_batch, first, self.end, self._head())
            pending_read = asyncio.get_running_loop().run_in_executor(None, read)
            self._older_batches[first] = pending_read
        try:
            return await asyncio.shield(pending_read)
        except Exception:
            self._older_batches.pop(first, None)
            raise

    def _build_batch(self, first: int, last: int, head: Update) -> Batch:
        entries = tuple(self._log.entries(first, last + 1, FRAME_BYTES))
        update = Update(head.leader, head.term, head.commit, entries)
        return Batch(first, entries[-1].index, encode_frames(update))
