"""Maintains an agent node's local state and log from committed entries and snapshots.

An agent node copies the log without being a Raft member.
"""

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
        # Serializes `install` and `append`. After the agent switches to another member, a snapshot
        # from the previous member may still arrive while the new member sends entries.
        self._lock = asyncio.Lock()

    async def recover(self, batch_bytes: int) -> None:
        """Restore the state from local files. Raises the same errors as `Consensus.start`."""
        await self._applier.recover(self._store.newest_snapshot, self._log_worker)
        committed = self._store.initial_state()[0].commit
        while (applied_index := self._applier.position.index) < committed:
            read = partial(self._store.entries, applied_index + 1, committed + 1, batch_bytes)
            await self._apply(await self._log_worker.run(read))

    async def append(self, entries: Sequence[Entry]) -> None:
        """Store and apply committed entries, skipping any that are already applied.

        :raises BlixardError: UNAVAILABLE if the disk is full. No entry is applied in that case.
        """
        async with self._lock:
            applied_index = self._applier.position.index
            entries = [entry for entry in entries if entry.index > applied_index]
            if not entries:
                return
            if entries[0].index > applied_index + 1:
                raise BlixardError(
                    Code.INTERNAL,
                    f"received entry {entries[0].index}, but expected entry {applied_index + 1}",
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

        Rewriting an entry that the log already has would discard all later entries. This node may
        have acknowledged those later entries while it was a Raft member, so it must not lose them.
        """
        store, last = self._store, self._store.last_index()
        first_new = 0
        while first_new < len(entries) and (
            entries[first_new].index <= last
            and store.term(entries[first_new].index) == entries[first_new].term
        ):
            first_new += 1
        store.save_committed(
            self._hard_state(entries[-1].term, entries[-1].index), entries[first_new:]
        )

    def _hard_state(self, term: int, commit: int) -> HardState:
        stored = self._store.initial_state()[0]
        if term > stored.term:
            return HardState(term, NO_NODE, max(commit, stored.commit))
        return HardState(stored.term, stored.vote, max(commit, stored.commit))

    async def _apply(self, entries: Sequence[Entry]) -> None:
        await self._applier.apply(entries, self._apply_conf_change, lambda: None)
        self._on_applied(len(entries), sum([len(entry.data) for entry in entries]))

    def _apply_conf_change(self, change: ConfChange) -> ConfState:
        return configuration_after(self._applier.position.conf_state, change)
