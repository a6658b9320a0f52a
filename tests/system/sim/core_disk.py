"""A simulated disk that loses unsynced writes in a crash."""

from __future__ import annotations

from collections.abc import Callable

from blixard.consensus.core.messages import ConfState, HardState, Snapshot
from blixard.consensus.core.ready import Ready
from tests.support.raft.log_storage import MemoryStorage


class Disk:
    """``live`` is what the node reads, and ``synced`` is what survives a crash."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.live = MemoryStorage(snapshot)
        self.synced = MemoryStorage(snapshot)
        self._hard_state = HardState()

    def write(self, ready: Ready) -> None:
        """Write the hard state to the cache, without a sync."""
        if ready.hard_state is not None:
            self._hard_state = ready.hard_state
            self.live.set_hard_state(ready.hard_state)

    def sync(self, ready: Ready) -> None:
        """Make ``ready`` and all earlier writes durable."""
        for storage in (self.live, self.synced):
            if ready.snapshot is not None:
                storage.apply_snapshot(ready.snapshot)
            storage.append(ready.entries)
        self.synced.set_hard_state(self._hard_state)

    def take_snapshot(self, index: int, state: ConfState, data: bytes, keep: int) -> None:
        """Take a snapshot, and compact all applied entries except the last ``keep``."""
        for storage in (self.live, self.synced):
            storage.create_snapshot(index, state, data)
            if index - keep >= storage.first_index():
                storage.compact(index - keep)

    def crash(self, unsynced: Ready | None, random: Callable[[], float]) -> None:
        """Simulate a power loss, possibly while ``unsynced`` is being written."""
        if unsynced is None:
            # The cache held at most a commit index, which may or may not have reached the disk.
            if random() < 0.5:
                self.synced.set_hard_state(self._hard_state)
        else:
            self._tear(unsynced, random())
        self._hard_state, _ = self.synced.initial_state()
        self.live = _copy(self.synced)

    def _tear(self, ready: Ready, roll: float) -> None:
        if roll < 0.3:
            return
        if roll < 0.6 or ready.snapshot is not None:
            if ready.snapshot is not None:
                self.synced.apply_snapshot(ready.snapshot)
            self.synced.append(ready.entries)
            self.synced.set_hard_state(self._hard_state)
            return
        # A torn write: some entries survive, but not the hard state that follows them.
        count = int((roll - 0.6) / 0.4 * (len(ready.entries) + 1))
        self.synced.append(ready.entries[:count])

    def term_on_disk(self, index: int) -> int | None:
        """Return the durable term at ``index``: 0 if a snapshot covers it, None if it is
        missing.
        """
        if index < self.synced.first_index():
            return 0
        return self.synced.term(index) if index <= self.synced.last_index() else None


def _copy(storage: MemoryStorage) -> MemoryStorage:
    copied = MemoryStorage()
    for name in MemoryStorage.__slots__:
        value = getattr(storage, name)
        setattr(copied, name, list(value) if isinstance(value, list) else value)
    return copied
