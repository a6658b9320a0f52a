"""The real components of a node, instrumented to check the invariants."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import (
    ConfChange,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Message,
    Snapshot,
    SnapshotMeta,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import Command
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_observer import FIRST_INDEX, CoreObserver, Invariants
from tests.system.sim.nodes.history import History


class Store(RaftStore):
    """The real store, extended with its observer and the save in progress."""

    watch: CoreObserver
    core: WatchedCore
    captured_conf_state = ConfState()
    """The configuration when the state was last captured for a snapshot."""
    saving_from: int | None = None
    """The first index that the save in progress may change."""

    def save(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        *,
        must_sync: bool,
        snapshot: Snapshot | None = None,
    ) -> None:
        """See `RaftStore.save`."""
        if snapshot is not None:
            self.saving_from = 0
        elif entries:
            self.saving_from = entries[0].index
        super().save(hard_state, entries, must_sync=must_sync, snapshot=snapshot)
        self.saving_from = None

    def capture(self) -> None:
        """Record the configuration when the state machine is captured for a snapshot."""
        self.captured_conf_state = self.core._raft.tracker.conf_state

    def save_snapshot(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotFile:
        """See `RaftStore.save_snapshot`."""
        if meta.conf_state != self.captured_conf_state:
            raise Violation(
                f"a snapshot names {meta.conf_state}, it was {self.captured_conf_state}"
            )
        return super().save_snapshot(meta, chunks)

    def term_changes(self) -> list[int]:
        """Return the indexes at which the term changes."""
        return self._log._view.entries._terms._starts

    def check_durability(self, before: Store) -> None:
        """Check that this store has everything that the previous process had saved."""
        old, new = before.initial_state()[0], self.initial_state()[0]
        if old.term > new.term or (old.term == new.term and old.vote not in (0, new.vote)):
            raise Violation(f"the disk had {old}, and has {new} after a restart")
        end = before.last_index() + 1
        if before.saving_from is not None:
            end = min(end, before.saving_from)
        first = max(before.first_index(), self.first_index())
        # The terms are constant between these indexes, so checking only these is sufficient.
        changes = {*before.term_changes(), *self.term_changes(), first, end - 1}
        for index in sorted(index for index in changes if first <= index < end):
            if term_on_disk(self, index) != before.term(index):
                raise Violation(f"entry {before.term(index)}/{index} is gone after a restart")


class WatchedCore(RawNode):
    """The real core, observed as the driver calls it."""

    __slots__ = ("_watch",)

    def __init__(self, config: Config, storage: Store) -> None:
        super().__init__(config, storage)
        self._watch, storage.core = storage.watch, self

    def ready(self) -> Ready:
        given = super().ready()
        self._watch.ready(self, given)
        return given

    def withdraw(self, ready: Ready) -> Ready | None:
        rest = super().withdraw(ready)
        if rest is not None:
            self._watch.withdrawn(ready)
        return rest

    def early_messages(self) -> list[Message]:
        # These messages disclose the commit index to other nodes.
        self._watch.commit(self, self._raft.log.committed)
        return super().early_messages()

    def early_entries(self) -> tuple[Entry, ...]:
        self._watch.commit(self, self._raft.log.committed)
        return super().early_entries()

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        self._watch.commit(self, self._raft.log.committed)
        return super().apply_conf_change(change)


class WatchedMachine(StateMachine):
    """The real state machine, which checks every entry against the committed log.

    :param capture: called when a snapshot is taken.
    """

    def __init__(
        self,
        number: int,
        invariants: Invariants,
        history: History,
        capture: Callable[[], None],
    ) -> None:
        super().__init__(on_applied=self._entry_applied, on_restored=self._state_restored)
        self._number, self._invariants, self._history = number, invariants, history
        self._capture = capture
        self._payload = b""

    def apply(self, index: int, payload: bytes) -> Outcome:
        if index <= self.applied_index:
            raise Violation(f"node {self._number} applies {index} after {self.applied_index}")
        commitment = self._invariants.commitment
        for skipped in range(max(self.applied_index, FIRST_INDEX) + 1, index):
            if (entry := commitment.at(skipped)).data and entry.kind is EntryKind.NORMAL:
                raise Violation(f"node {self._number} applies {index} without {skipped}")
        agreed = commitment.at(index)
        if agreed.data != payload:
            raise Violation(f"node {self._number} applies {payload!r} at {index}, not {agreed}")
        self._payload = payload
        return super().apply(index, payload)

    def snapshot(self) -> Iterator[bytes]:
        self._capture()
        self._history.has_state(self._number, self.applied_index, self.state)
        return super().snapshot()

    def _entry_applied(
        self, index: int, before: ClusterState, command: Command, after: ClusterState, o: Outcome
    ) -> None:
        self._history.applied(self._number, index, self._payload, before, command, after, o)

    def _state_restored(self, index: int) -> None:
        self._history.has_state(self._number, index, self.state)


class WatchedEngine:
    """A `Consensus` for the services that checks each response against the history."""

    def __init__(self, engine: RaftEngine, history: History) -> None:
        self._engine, self._history = engine, history

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    async def propose(self, payload: bytes) -> object:
        history = self._history
        history.proposed(payload)
        try:
            outcome = await self._engine.propose(payload)
        except BlixardError as error:
            if isinstance(error, OutcomeUnknown) or error.code is Code.INTERNAL:
                history.record_unknown(payload)
            else:
                history.refused(payload)
            raise
        history.record_result(payload, outcome)
        return outcome


def term_on_disk(store: Store | None, index: int) -> int | None:
    """Return the durable term of an entry: 0 if a snapshot covers it, None if it is missing."""
    if store is None or index > store.last_index():
        return None
    return 0 if index < store.first_index() else store.term(index)
