"""A simulated node: the Raft core, its disk and its state machine, driven by `Ready`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from zlib import crc32

from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.messages import (
    ConfState,
    Entry,
    EntryKind,
    Message,
    MessageKind,
    Role,
    Snapshot,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from tests.system.sim.core_disk import Disk
from tests.system.sim.core_observer import FIRST_INDEX, CoreObserver, Invariants, term_in_log
from tests.system.sim.core_options import Options

_NORMAL = EntryKind.NORMAL
_LEADER = Role.LEADER
_VOTE_RESP = MessageKind.VOTE_RESP


class Node:
    """One node across its restarts. ``node`` is None while the node is down."""

    def __init__(
        self,
        number: int,
        voters: Sequence[int],
        options: Options,
        invariants: Invariants,
        random: Callable[[int], int],
    ) -> None:
        meta = SnapshotMeta()
        if voters:
            meta = SnapshotMeta(FIRST_INDEX, 1, ConfState(voters=tuple(voters)))
        self.number, self.options = number, options
        self.invariants, self._random = invariants, random
        self._observer = CoreObserver(number, invariants)
        self.disk = Disk(Snapshot(meta, bytes(4)))
        self.node: RawNode | None = None
        self.syncing: Ready | None = None
        # Committed entries of that Ready that are applied after the sync.
        self._unapplied: tuple[Entry, ...] = ()
        self.applied = self.digest = self._snapshot_index = 0
        self.conf_state = ConfState()
        # Maps the index of each pending client proposal to its term.
        self._proposed: dict[int, int] = {}
        # Messages that the core has produced and that are not sent yet.
        self.outbox: list[Message] = []
        self.start()

    def start(self) -> None:
        """Start from the contents of the disk."""
        storage = self.disk.live
        _, self.conf_state = storage.initial_state()
        self.applied, self.digest = 0, 0
        if storage.first_index() > 1:
            snapshot = storage.snapshot()
            self.applied = snapshot.meta.index
            self.digest = int.from_bytes(snapshot.data, "big")
        self._snapshot_index = self.applied
        self.invariants.commitment.restarted(self.number)
        self.node = RawNode(self.options.config(self.number, self.applied, self._random), storage)

    def crash(self, random: Callable[[], float]) -> None:
        """Crash, losing unsynced writes."""
        self.disk.crash(self.syncing, random)
        self.node, self.syncing = None, None
        self._proposed, self.outbox = {}, []

    def propose(self, commands: Sequence[bytes]) -> None:
        """Propose commands. If this node is the leader, track them until they are applied."""
        assert self.node is not None
        first = self.node.propose_many(commands)
        if first:
            term = self.node.term
            for index in range(first, first + len(commands)):
                self._proposed[index] = term

    @property
    def waiting(self) -> int:
        """The number of pending client proposals."""
        return len(self._proposed)

    def pump(self) -> bool:
        """Process Ready values until one needs a sync. Return whether a sync has begun."""
        node = self.node
        assert node is not None
        while self.syncing is None and node.has_ready():
            ready = node.ready()
            self._observer.ready(node, ready)
            if ready.soft_state is not None and ready.soft_state.role is _LEADER:
                self._forget_replaced(node)
            self.disk.write(ready)
            if ready.must_sync or ready.snapshot is not None:
                self.outbox += ready.messages_before_sync
                self.syncing, self._unapplied = ready, ready.committed_entries
                if ready.entries and self._random(2):
                    self._apply_durable(node, ready.entries[0].index)
                return True
            self.outbox += ready.messages
            self._unapplied = ready.committed_entries
            self._finish(node, ready)
        if self.syncing is not None and self._random(2):
            self._process_early_work(node)
        return False

    def _apply_durable(self, node: RawNode, new: int) -> None:
        """Apply the entries that were durable before this sync."""
        known = tuple(entry for entry in self._unapplied if entry.index < new)
        self._unapplied = self._unapplied[len(known) :]
        if known:
            self._apply(node, known)

    def _process_early_work(self, node: RawNode) -> None:
        """Do the work that does not depend on the sync."""
        self.outbox += node.early_messages()
        self._observer.commit(node, node._raft.log.committed)
        while not self._unapplied and (entries := node.early_entries()):
            self._apply(node, entries)
            node.applied_early(entries)
        for read in node.early_reads():
            self.invariants.acknowledged.read_ends(self.number, read.context, read.index)

    def synced(self) -> None:
        """Handle the completion of a sync."""
        ready, node = self.syncing, self.node
        assert ready is not None and node is not None
        self.syncing = None
        self.disk.sync(ready)
        for message in ready.messages_after_sync:
            self.outbox.append(message)
            if message.kind is _VOTE_RESP and not message.reject:
                self.invariants.elections.votes(self.number, message.term, message.to)
        self._finish(node, ready)

    def _finish(self, node: RawNode, ready: Ready) -> None:
        if ready.snapshot is not None:
            self._install(ready.snapshot)
        if self._unapplied:
            self._apply(node, self._unapplied)
        for read in ready.read_states:
            self.invariants.acknowledged.read_ends(self.number, read.context, read.index)
        node.advance(ready)

    def _install(self, snapshot: Snapshot) -> None:
        self.applied = self._snapshot_index = snapshot.meta.index
        self.digest = int.from_bytes(snapshot.data, "big")
        self.conf_state = snapshot.meta.conf_state
        self.invariants.machines.has_state(self.number, self.applied, self.digest)

    def _apply(self, node: RawNode, entries: Sequence[Entry]) -> None:
        self.invariants.machines.applies(self.number, self.applied, entries)
        proposed = self._proposed
        for entry in entries:
            if entry.kind is not _NORMAL:
                # Entries up to here were committed under the old configuration.
                self._observer.commit(node, node._raft.log.committed)
                with suppress(ConfChangeRejected):
                    self.conf_state = node.apply_conf_change(decode_conf_change(entry.data))
            self.digest = crc32(entry.data, self.digest)
            if proposed:
                term = proposed.pop(entry.index, 0)
                if term == entry.term:
                    self.invariants.acknowledged.write(entry.index, term)
        self.applied = entries[-1].index
        self.invariants.machines.has_state(self.number, self.applied, self.digest)
        if self.applied - self._snapshot_index >= self.options.snapshot_every:
            self._snapshot_index = self.applied
            self.disk.take_snapshot(
                self.applied,
                self.conf_state,
                self.digest.to_bytes(4, "big"),
                self.options.keep_entries,
            )

    def _forget_replaced(self, node: RawNode) -> None:
        """Drop the proposals of this node's earlier terms that other leaders have overwritten."""
        self._proposed = {
            index: term
            for index, term in self._proposed.items()
            if term_in_log(node, index) == term
        }
