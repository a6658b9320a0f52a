"""A disk that forgets, in a crash, what was not synced."""

from __future__ import annotations

from collections.abc import Callable

from blixard.consensus.core.messages import ConfState, HardState, Snapshot
from blixard.consensus.core.ready import Ready
from tests.support.raft.log_storage import MemoryStorage


class Disk:
    """``live`` is what the node sees, ``synced`` what a crash leaves."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.live = MemoryStorage(snapshot)
        self.synced = MemoryStorage(snapshot)
        self._hard_state = HardState()

    def write(self, ready: Ready) -> None:
        """Put what needs no sync into the cache."""
        if ready.hard_state is not None:
            self._hard_state = ready.hard_state
            self.live.set_hard_state(ready.hard_state)

    def sync(self, ready: Ready) -> None:
        """Everything written so far, and ``ready``, is durable now."""
        for storage in (self.live, self.synced):
            if ready.snapshot is not None:
                storage.apply_snapshot(ready.snapshot)
            storage.append(ready.entries)
        self.synced.set_hard_state(self._hard_state)

    def take_snapshot(self, index: int, state: ConfState, data: bytes, keep: int) -> None:
        """Replace applied entries by a snapshot, all but the last ``keep``."""
        for storage in (self.live, self.synced):
            storage.create_snapshot(index, state, data)
            if index - keep >= storage.first_index():
                storage.compact(index - keep)

    def crash(self, unsynced: Ready | None, random: Callable[[], float]) -> None:
        """The power fails, perhaps in the middle of writing ``unsynced``."""
        if unsynced is None:
            # At most a commit index was in the cache: it may have been written or not.
            if random() < 0.5:
                self.synced.set_hard_state(self._hard_state)
        else:
            self._tear(unsynced, random())
        self._hard_state, _ = self.synced.initial_state()
        self.live = _copy(self.synced)

    def _tear(self, ready: Ready, luck: float) -> None:
        if luck < 0.3:
            return
        if luck < 0.6 or ready.snapshot is not None:
            if ready.snapshot is not None:
                self.synced.apply_snapshot(ready.snapshot)
            self.synced.append(ready.entries)
            self.synced.set_hard_state(self._hard_state)
            return
        # A torn tail: some entries, and not the hard state after them.
        count = int((luck - 0.6) / 0.4 * (len(ready.entries) + 1))
        self.synced.append(ready.entries[:count])

    def term_on_disk(self, index: int) -> int | None:
        """The term at ``index`` after a crash; 0 where a snapshot covers it, None for none."""
        if index < self.synced.first_index():
            return 0
        return self.synced.term(index) if index <= self.synced.last_index() else None


def _copy(storage: MemoryStorage) -> MemoryStorage:
    copied = MemoryStorage()
    for name in MemoryStorage.__slots__:
        value = getattr(storage, name)
        setattr(copied, name, list(value) if isinstance(value, list) else value)
    return copied
