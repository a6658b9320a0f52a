"""Applies committed entries to the state machine and passes the results to their proposers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import structlog

from blixard.aiokit.pacing import SLICE_SECONDS, running_clock
from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.messages import (
    ConfChange,
    ConfState,
    Entry,
    EntryKind,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.runtime import Worker
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.model.errors import BlixardError, Code

_NORMAL = EntryKind.NORMAL

_log = structlog.get_logger(__name__)


class ApplyError(Exception):
    """The state machine failed on an entry: a bug, or the entry comes from a newer version."""


class Applier:
    """A node's state machine and its applied position in the log.

    :param proposals: notified of each applied entry.
    :param applied: advanced to the applied index.
    :param configuration: the Raft configuration to start from if there is no snapshot.
    :param slice_entries: number of entries to apply before yielding to the event loop.
    """

    def __init__(
        self,
        machine: StateMachine,
        proposals: Proposals,
        applied: Watermark,
        configuration: ConfState,
        slice_entries: int,
    ) -> None:
        self._machine = machine
        self._proposals = proposals
        self._slice_entries = slice_entries
        self.applied = applied
        self.position = SnapshotMeta(conf_state=configuration)
        """The last entry applied, and the configuration after it."""

    async def recover(self, newest: SnapshotFile | None, log_worker: Worker) -> None:
        """Restore the newest local snapshot, if any. Raises INTERNAL if it is unreadable.

        :param log_worker: the thread that reads the snapshot.
        """
        if newest is None:
            return
        self.restore(newest.meta, await log_worker.run(lambda: self.read_snapshot(newest)))

    def read_snapshot(self, snapshot: SnapshotFile) -> object:
        """Read and decode a snapshot for `restore`. Blocks for seconds if the state is large.

        Raises INTERNAL if the state machine cannot decode the data.
        """
        data = b"".join(snapshot.read_data())
        if not data:
            return None
        try:
            return self._machine.decode(data)
        except ValueError as error:
            raise BlixardError(
                Code.INTERNAL,
                f"{snapshot.path}: the snapshot is intact but cannot be decoded ({error}): it may "
                "have been written by a newer version",
            ) from error

    def restore(self, meta: SnapshotMeta, state: object) -> None:
        """Continue from a snapshot. ``state`` is None for the empty snapshot of a new cluster."""
        if state is not None:
            self._machine.restore(state, meta.index)
        self.position = meta
        self._proposals.mark_restored(meta.index, meta.term)
        self.applied.advance(meta.index)

    async def apply(
        self,
        entries: Sequence[Entry],
        apply_change: Callable[[ConfChange], ConfState],
        on_yield: Callable[[], None],
    ) -> None:
        """Apply entries in order.

        :param apply_change: applies a configuration change.
        :param on_yield: called after every ``slice_entries`` entries or time slice, so that the
            caller can send heartbeats and serve reads during a long batch.

        Raises `ApplyError`. The result of the failed entry is then not reported to its proposer.
        """
        proposals, machine = self._proposals, self._machine
        clock = running_clock()
        slice_ends_at = clock() + SLICE_SECONDS
        for count, entry in enumerate(entries, 1):
            result: object = None
            if entry.kind is not _NORMAL:
                result = self._apply_conf_change(entry, apply_change)
            elif entry.data:
                try:
                    result = machine.apply(entry.index, entry.data)
                except Exception as error:
                    raise ApplyError(f"failed to apply entry {entry.index}") from error
            proposals.mark_applied(entry, result)
            is_slice_over = not count % self._slice_entries or clock() >= slice_ends_at
            if is_slice_over and count < len(entries):
                self._advance_to(entry)
                await asyncio.sleep(0)
                on_yield()
                slice_ends_at = clock() + SLICE_SECONDS
        self._advance_to(entries[-1])

    def _advance_to(self, entry: Entry) -> None:
        self.position = SnapshotMeta(entry.index, entry.term, self.position.conf_state)
        self.applied.advance(entry.index)

    def _apply_conf_change(
        self, entry: Entry, apply_change: Callable[[ConfChange], ConfState]
    ) -> ConfState | ConfChangeRejected:
        try:
            configuration = apply_change(decode_conf_change(entry.data))
        except ConfChangeRejected as refusal:
            return refusal
        self.position = SnapshotMeta(entry.index, entry.term, configuration)
        _log.info("members_changed", index=entry.index, voters=configuration.voters)
        return configuration
