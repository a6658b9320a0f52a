"""Maintains an agent's local state and log from committed entries and snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

import structlog

from blixard.consensus.agent.membership import configuration_after
from blixard.consensus.core.messages import (
    NO_NODE,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
)
from blixard.consensus.raft.applier import Applier
from blixard.consensus.raft.runtime import Store, Worker
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class LocalState:
    """An agent's copy of the replicated state, stored in the same files that a member uses.

    :param log_worker: the thread that writes ``store``'s log.
    :param on_applied: called with the number and total bytes of the applied entries.
    """

    def __init__(
        self,
        store: Store,
        applier: Applier,
        *,
        log_worker: Worker,
        on_applied: Callable[[int, int], None],
    ) -> None:
        self._store = store
        self._applier = applier
        self._log_worker = log_worker
        self._on_applied = on_applied
        # A snapshot from the previous member may still arrive while the next member sends entries.
        self._lock = asyncio.Lock()

    async def recover(self, batch_bytes: int) -> None:
        """Restore the state from local files. Raises the same errors as `Consensus.start`."""
        await self._applier.recover(self._store.newest_snapshot, self._log_worker)
        committed = self._store.initial_state()[0].commit
        while (at := self._applier.position.index) < committed:
            read = partial(self._store.entries, at + 1, committed + 1, batch_bytes)
            await self._apply(await self._log_worker.run(read))

    async def append(self, entries: Sequence[Entry]) -> None:
        """Store and apply committed entries, skipping any that are already applied.

        :raises BlixardError: UNAVAILABLE if the disk is full. No entry is applied in that case.
        """
        async with self._lock:
            at = self._applier.position.index
            entries = [entry for entry in entries if entry.index > at]
            if not entries:
                return
            if entries[0].index > at + 1:
                raise BlixardError(
                    Code.INTERNAL, f"received entry {entries[0].index}, but expected entry {at + 1}"
                )
            await self._log_worker.run(partial(self._save, entries))
            await self._apply(entries)

    async def install(self, message: Message) -> None:
        """Install a received snapshot, unless the state has already reached its index."""
        snapshot = message.snapshot
        assert snapshot is not None
        async with self._lock:
            if snapshot.meta.index <= self._applier.position.index:
                return
            state = self._hard_state(snapshot.meta.term, snapshot.meta.index)
            save = partial(self._store.save, state, (), must_sync=True, snapshot=snapshot)
            await self._log_worker.run(save)
            await self._applier.recover(self._store.newest_snapshot, self._log_worker)
        _log.info("snapshot_installed", index=snapshot.meta.index)

    def _save(self, entries: Sequence[Entry]) -> None:
        """Write only the entries that the log lacks.

        Rewriting a matching entry would truncate the log, and this node may have acknowledged that
        entry and later entries while it was a member.
        """
        store, last = self._store, self._store.last_index()
        new = 0
        while new < len(entries) and (
            entries[new].index <= last and store.term(entries[new].index) == entries[new].term
        ):
            new += 1
        store.save_committed(self._hard_state(entries[-1].term, entries[-1].index), entries[new:])

    def _hard_state(self, term: int, commit: int) -> HardState:
        known = self._store.initial_state()[0]
        if term > known.term:
            return HardState(term, NO_NODE, max(commit, known.commit))
        return HardState(known.term, known.vote, max(commit, known.commit))

    async def _apply(self, entries: Sequence[Entry]) -> None:
        await self._applier.apply(entries, self._apply_conf_change, lambda: None)
        self._on_applied(len(entries), sum([len(entry.data) for entry in entries]))

    def _apply_conf_change(self, change: ConfChange) -> ConfState:
        return configuration_after(self._applier.position.conf_state, change)
