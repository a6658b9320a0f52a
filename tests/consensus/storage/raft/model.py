"""A reference model of a member's storage.

`Pair.perform` applies the same step to a `RaftStore` and a `Model`, as a correct core would.
`Pair.legal` returns the models that the directory may match after a crash during or after the step.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from hypothesis import strategies as st
from msgspec.msgpack import encode
from msgspec.structs import replace as replaced

from blixard.consensus.core.messages import (
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Snapshot,
    SnapshotMeta,
)
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.snapshot_file import write_snapshot
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.consensus.storage.raft.store import RaftStore

IDENTITY = Identity(cluster_id="5b0c", node_id=1, incarnation=1)
VOTERS = ConfState(voters=(1, 2, 3))
EMPTY_STATE, START = HardState(), SnapshotMeta()
OPTIONS = StoreOptions(segment_bytes=1200, tail_bytes=300, recent_bytes=300, zero_bytes=700)


@dataclass(frozen=True)
class Model:
    """The stored state. ``entries[0]`` follows index ``base``, whose term is ``base_term``."""

    hard_state: HardState = EMPTY_STATE
    synced_commit: int = 0
    base: int = 0
    base_term: int = 0
    entries: tuple[Entry, ...] = ()
    snapshot: SnapshotMeta = START

    @property
    def last(self) -> int:
        return self.base + len(self.entries)

    def term(self, index: int) -> int:
        return self.base_term if index == self.base else self.entries[index - self.base - 1].term

    def appended(self, entries: Sequence[Entry]) -> Model:
        if not entries:
            return self
        kept = self.entries[: entries[0].index - self.base - 1]
        return replace(self, entries=(*kept, *entries))

    def at_open(self) -> Model:
        """Return the state after recovery.

        The snapshot replaces a log that does not match it, and the term is at least that of the
        last entry.
        """
        meta, model = self.snapshot, self
        matches = self.base <= meta.index <= self.last and self.term(meta.index) == meta.term
        if not matches:
            model = replace(model, base=meta.index, base_term=meta.term, entries=())
        state = model.hard_state
        term = max(state.term, model.term(model.last), meta.term)
        return replace(
            model,
            hard_state=HardState(
                term, state.vote if term == state.term else 0, max(state.commit, meta.index)
            ),
            synced_commit=max(model.synced_commit, meta.index),
        )


class Append(NamedTuple):
    """Append ``count`` entries of ``size`` bytes, replacing the last ``back`` entries."""

    back: int
    count: int
    size: int
    new_term: bool
    commit: int  # how far the commit index advances


class Vote(NamedTuple):
    term: int  # term increment
    node: int


class Commit(NamedTuple):
    count: int


class Save(NamedTuple):
    """Snapshot the state at the commit index, and optionally compact the log."""

    compact: bool


class Install(NamedTuple):
    """Install a leader's snapshot ``ahead`` of the commit index, and ``count`` later entries."""

    ahead: int
    count: int


class Reopen(NamedTuple):
    pass


Step = Append | Vote | Commit | Save | Install | Reopen

steps = st.one_of(
    st.builds(
        Append,
        back=st.integers(0, 6),
        count=st.integers(1, 5),
        size=st.sampled_from([0, 10, 90, 600]),
        new_term=st.booleans(),
        commit=st.integers(0, 4),
    ),
    st.builds(Vote, term=st.integers(0, 2), node=st.integers(1, 3)),
    st.builds(Commit, count=st.integers(1, 3)),
    st.builds(Save, compact=st.booleans()),
    st.builds(Install, ahead=st.integers(1, 9), count=st.integers(0, 2)),
    st.builds(Reopen),
)


@dataclass
class Pair:
    """The real store and its model. ``parts`` are the models that an interrupted step may leave."""

    directory: Path
    model: Model = field(default_factory=Model)
    parts: tuple[Model, ...] = ()
    options: StoreOptions = OPTIONS
    _number: int = 0

    def __post_init__(self) -> None:
        create_for_join(self.directory, IDENTITY)
        self.store = RaftStore.open(self.directory, options=self.options)

    def legal(self) -> tuple[Model, ...]:
        """Return the models that the disk may match now."""
        return (self.model, *self.parts)

    def perform(self, step: Step) -> None:
        match step:
            case Append():
                self._append(step)
            case Vote():
                self._vote(step)
            case Commit():
                commit = min(self.model.last, self.model.hard_state.commit + step.count)
                self._save(replaced(self.model.hard_state, commit=commit), ())
            case Save():
                self._snapshot(step)
            case Install():
                self._install(step)
            case Reopen():
                self.store.close()
                self.store = RaftStore.open(self.directory, expected=IDENTITY, options=self.options)
                self.model = self.model.at_open()

    def _entry(self, index: int, term: int, size: int) -> Entry:
        self._number += 1
        data = b"%d:" % self._number
        return Entry(term, index, EntryKind.NORMAL, data.ljust(size, b"."))

    def _append(self, step: Append) -> None:
        model = self.model
        state = model.hard_state
        first = max(state.commit, model.last - step.back) + 1
        term = max(1, state.term) + step.new_term
        entries = [
            self._entry(index, term, step.size) for index in range(first, first + step.count)
        ]
        commit = min(state.commit + step.commit, entries[-1].index)
        vote = state.vote if term == state.term else 0
        self._save(HardState(term, vote, max(commit, state.commit)), entries)

    def _vote(self, step: Vote) -> None:
        state = self.model.hard_state
        term = state.term + step.term
        vote = state.vote if term == state.term and state.vote else step.node
        self._save(HardState(max(1, term), vote, state.commit), ())

    def _save(
        self, state: HardState, entries: Sequence[Entry], snapshot: Snapshot | None = None
    ) -> None:
        before = self.model
        must_sync = bool(entries) or (state.term, state.vote) != (
            before.hard_state.term,
            before.hard_state.vote,
        )
        begun = before
        parts = []
        if snapshot is not None:
            meta = snapshot.meta
            # The snapshot is installed, but the log has not been reset yet.
            begun = replace(before, snapshot=meta)
            parts.append(begun)
            begun = replace(begun, base=meta.index, base_term=meta.term, entries=())
            parts.append(begun)
        parts += [begun.appended(entries[:count]) for count in range(1, len(entries) + 1)]
        after = replace(begun.appended(entries), hard_state=state)
        if must_sync or snapshot is not None:
            after = replace(after, synced_commit=state.commit)
        self.parts = (*parts, after)
        self.store.save(state, entries, must_sync=must_sync, snapshot=snapshot)
        self.model, self.parts = after, ()

    def _snapshot(self, step: Save) -> None:
        index = self.model.hard_state.commit
        if index <= self.model.snapshot.index:
            return
        meta = SnapshotMeta(index, self.model.term(index), VOTERS)
        after = replace(self.model, snapshot=meta)
        self.parts = (after,)
        self.store.save_snapshot(meta, state_after(index))
        self.model, self.parts = after, ()
        if step.compact:
            self.store.compact(index)

    def _install(self, step: Install) -> None:
        state = self.model.hard_state
        term = max(1, state.term)
        meta = SnapshotMeta(state.commit + step.ahead, term, VOTERS)
        source = self.directory.parent / "leader.snapshot"
        sent = write_snapshot(source, meta, state_after(meta.index))
        offer = SnapshotOffer(meta=meta, ref=sent.ref)
        receiver = self.store.receive(offer)
        half = sent.ref.size // 2
        content = source.read_bytes()
        receiver.write(0, content[:half])
        receiver.close()
        receiver = self.store.receive(offer)
        assert receiver.offset == half
        receiver.write(half, content[half:])
        receiver.finish()
        entries = [
            self._entry(index, term, 20)
            for index in range(meta.index + 1, meta.index + 1 + step.count)
        ]
        snapshot = Snapshot(meta, encode(sent.ref))
        self._save(HardState(term, state.vote, meta.index), entries, snapshot)


def state_after(index: int) -> Iterator[bytes]:
    """The state machine's data after the entry ``index``, in pieces."""
    for piece in range(3):
        yield b"state %d.%d;" % (index, piece)


def difference(store: RaftStore, model: Model) -> str:
    """Describe how the store differs from the model. Return '' if they match."""
    state, conf_state = store.initial_state()
    if (state.term, state.vote) != (model.hard_state.term, model.hard_state.vote):
        return f"term and vote are {state}, not {model.hard_state}"
    if not model.synced_commit <= state.commit <= model.hard_state.commit:
        return f"commit is {state.commit}, not {model.synced_commit} to {model.hard_state.commit}"
    newest = (
        store.newest_snapshot.meta if store.newest_snapshot else SnapshotMeta(conf_state=conf_state)
    )
    if newest != model.snapshot:
        return f"the snapshot is {newest}, not {model.snapshot}"
    if store.newest_snapshot and b"".join(store.newest_snapshot.read_data()) != b"".join(
        state_after(newest.index)
    ):
        return "the snapshot's data differs"
    first, last = store.first_index(), store.last_index()
    if last != model.last:
        return f"the log ends at {last}, not {model.last}"
    if not model.base < first <= newest.index + 1:
        return f"the log begins at {first}: after {model.base} and a snapshot at {newest.index}"
    if store.term(first - 1) != model.term(first - 1):
        return f"the term before {first} is {store.term(first - 1)}"
    found = store.entries(first, last + 1, NO_LIMIT)
    if tuple(found) != model.entries[first - 1 - model.base :]:
        return f"the entries from {first} on differ"
    return ""
