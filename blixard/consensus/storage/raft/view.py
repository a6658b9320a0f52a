"""Maintains the in-memory state of the Raft log by replaying its records.

The view is given every record that is read during recovery, and every record that is written
afterwards. The state of a running node therefore matches the state that it recovers after a
restart.

A checkpoint record starts each segment file and summarizes all earlier records. A reset record
empties the log after a snapshot was installed.
"""

from __future__ import annotations

from collections.abc import Sequence

from blixard.consensus.core.messages import Entry, HardState
from blixard.consensus.storage.log import WriteLocation
from blixard.consensus.storage.raft.cache import TailCache
from blixard.consensus.storage.raft.entry_index import EntryIndex
from blixard.consensus.storage.raft.record import (
    RESET_BYTES,
    Checkpoint,
    Payload,
    Reset,
    encode_entries,
    encode_hard_state,
    encode_reset,
)
from blixard.consensus.storage.record import RECORD_HEADER_BYTES
from blixard.consensus.storage.segment import Segment


class LogView:
    """The hard state, the entry index and the cached tail of the log. Performs no I/O."""

    def __init__(self, log_id: int, tail_bytes: int) -> None:
        self.log_id = log_id
        self.hard_state = HardState()
        self.entries = EntryIndex(0, 0)
        self.tail = TailCache(tail_bytes)
        self._initialized = False

    def apply_record(self, payload: Payload, segment: Segment, offset: int) -> str:
        """Apply one record. Return a description of the problem, or '' if the record is valid.

        The checksum has already passed, so an invalid record was written incorrectly or belongs to
        another log.
        """
        match payload:
            case Entry():
                if payload.index > self.entries.last + 1:
                    return (
                        f"found entry {payload.index} where entry {self.entries.last + 1} or an "
                        "earlier entry was expected"
                    )
                self.entries.extend((payload,), segment, offset)
                self.tail.extend((payload,))
            case HardState():
                if regression := hard_state_regression(self.hard_state, payload):
                    return regression
                self.hard_state = payload
            case Reset():
                self.entries.reset(payload.index, payload.term)
                self.tail.truncate(0)
            case Checkpoint():
                return self._apply_checkpoint(payload)
        return ""

    def apply_batch(
        self,
        reset: Reset | None,
        entries: Sequence[Entry],
        state: HardState | None,
        location: WriteLocation,
    ) -> None:
        """Apply the records of one write, which must have passed `write_blocker`."""
        offset = location.offset
        if reset is not None:
            self.apply_record(reset, location.segment, offset)
            offset += RECORD_HEADER_BYTES + RESET_BYTES
        if entries:
            self.entries.extend(entries, location.segment, offset)
            self.tail.extend(entries)
        if state is not None:
            self.hard_state = state

    def _apply_checkpoint(self, checkpoint: Checkpoint) -> str:
        if checkpoint.log_id != self.log_id:
            return (
                f"the log has ID {checkpoint.log_id:016x}, but the identity file has ID "
                f"{self.log_id:016x}"
            )
        if not self._initialized:
            self.initialize(checkpoint)
            return ""
        replayed = self.checkpoint()
        if (checkpoint.last_index, checkpoint.last_term) != (
            replayed.last_index,
            replayed.last_term,
        ):
            return (
                f"the checkpoint is {checkpoint}, but replaying the preceding records gives "
                f"{replayed}"
            )
        # The checkpoint's hard state may be newer than the hard state replayed so far, because
        # checkpoints are written from memory. A full disk rolls back unsynced hard state records in
        # the file, but not in memory.
        if problem := hard_state_regression(self.hard_state, checkpoint.hard_state):
            return problem
        self.hard_state = checkpoint.hard_state
        return ""

    def initialize(self, checkpoint: Checkpoint) -> None:
        """Initialize the view from ``checkpoint``, which stands in for all earlier records."""
        self._initialized = True
        self.hard_state = checkpoint.hard_state
        self.entries.reset(checkpoint.last_index, checkpoint.last_term)

    def checkpoint(self) -> Checkpoint:
        """Return the checkpoint with which to start a new segment."""
        last = self.entries.last
        return Checkpoint(self.log_id, self.hard_state, last, self.entries.term(last))

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, which must exist."""
        self.entries.compact(index)
        self.tail.drop_through(index)


def hard_state_regression(old: HardState, new: HardState) -> str:
    """Return the reason why ``new`` must not replace ``old``, or '' if it may.

    The term and commit index never decrease, and a node votes once per term (Raft paper, 5.2).
    """
    if new.term < old.term:
        return f"the term decreases from {old.term} to {new.term}"
    if new.term == old.term and old.vote and new.vote != old.vote:
        return f"the vote in term {new.term} changes from {old.vote} to {new.vote}"
    if new.commit < old.commit:
        return f"the commit index decreases from {old.commit} to {new.commit}"
    return ""


def write_blocker(
    view: LogView, reset: Reset | None, entries: Sequence[Entry], state: HardState
) -> str:
    """Return the reason why these changes must not be written to the log, or '' if they may."""
    if problem := hard_state_regression(view.hard_state, state):
        return problem
    last = reset.index if reset else view.entries.last
    if entries:
        first = entries[0].index
        if len(entries) > 1 and (problem := _ordering_error(entries)):
            return problem
        if first > last + 1:
            return f"entry {first} would leave a gap after {last}"
        if reset is None and (problem := _overwrite_error(view, entries)):
            return problem
        last = entries[-1].index
    if state.commit > last:
        return f"commit index {state.commit} is past the last entry, {last}"
    return ""


def _ordering_error(entries: Sequence[Entry]) -> str:
    """Describe a gap or a decreasing term within the entries, or return ''."""
    first = entries[0].index
    if [entry.index for entry in entries] != list(range(first, first + len(entries))):
        return f"the entries starting at {first} are not consecutive"
    terms = [entry.term for entry in entries]
    return (
        f"the terms of the entries starting at {first} decrease" if terms != sorted(terms) else ""
    )


def _overwrite_error(view: LogView, entries: Sequence[Entry]) -> str:
    """Describe how ``entries`` would replace or truncate committed entries; '' if they do not."""
    for entry in entries:
        if entry.index > view.hard_state.commit:
            break
        if entry.index > view.entries.base and entry.term != view.entries.term(entry.index):
            return f"entry {entry.index} of term {entry.term} would replace a committed entry"
    if entries[-1].index < view.hard_state.commit:
        return f"entries after {entries[-1].index} are committed and would be truncated"
    return ""


def encode_batch(
    reset: Reset | None, entries: Sequence[Entry], state: HardState | None
) -> list[bytes]:
    """Return the payloads of one write in the required order: reset, entries, hard state."""
    payloads = [encode_reset(reset)] if reset is not None else []
    payloads += encode_entries(entries)
    if state is not None:
        payloads.append(encode_hard_state(state))
    return payloads
