"""Encodes the payloads of the Raft log's records.

`blixard.consensus.storage.record` defines the record around each payload. Payloads are little
endian, and the first byte gives the type::

    1 entry       entry kind u8 | reserved 6s | term u64 | index u64 | data
    2 hard state  reserved 7s | term u64 | vote u64 | commit u64
    3 reset       reserved 7s | index u64 | term u64
    4 checkpoint  reserved 7s | log id u64 | hard state as above | last index u64 | last term u64

Records are replayed in the order of writing, and later records override earlier records:

- An *entry* becomes the end of the log and discards previously written entries with the same or a
  higher index. A conflicting suffix is thus truncated by appending its replacement. The file itself
  is not truncated or overwritten, so a power loss cannot leave a partial truncation.
- A *hard state* replaces the previous hard state.
- A *reset* records an installed snapshot. The log is emptied and continues after the named entry.
- A *checkpoint* starts each segment and summarizes all earlier records, so that earlier segments
  can be deleted once their entries are no longer needed.

One write contains an optional reset, then the entries, then the hard state. A crash may leave only
a prefix of the write on disk. Because the hard state comes last, the commit index in such a prefix
is never beyond the end of the log. The prefix may lack the hard state that belongs to its entries.
`RaftLog.open` then infers the term from the entries. The Raft core makes up for the lost commit
index by treating every configuration change but the last as committed.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass

from blixard.consensus.core.messages import Entry, EntryKind, HardState
from blixard.consensus.storage.record import RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES

_ENTRY = struct.Struct("<BB6xQQ")
_HARD_STATE = struct.Struct("<B7xQQQ")
_RESET = struct.Struct("<B7xQQ")
_CHECKPOINT = struct.Struct("<B7xQQQQQQ")

_ENTRY_TAG, _HARD_STATE_TAG, _RESET_TAG, _CHECKPOINT_TAG = 1, 2, 3, 4

ENTRY_HEADER_BYTES = _ENTRY.size
RESET_BYTES = _RESET.size

SEGMENT_START_BYTES = SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES + _CHECKPOINT.size
"""The size of a segment that contains only its checkpoint."""


@dataclass(frozen=True, slots=True)
class Reset:
    """A record that empties the log.

    The log continues after the entry (``index``, ``term``), which a snapshot covers.
    """

    index: int
    term: int


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A summary of all earlier records. ``log_id`` identifies the log that they belong to."""

    log_id: int
    hard_state: HardState
    last_index: int
    last_term: int


Payload = Entry | HardState | Reset | Checkpoint


def encode_entries(entries: Sequence[Entry]) -> list[bytes]:
    """Return the record payload of each entry."""
    pack = _ENTRY.pack
    return [pack(_ENTRY_TAG, entry.kind, entry.term, entry.index) + entry.data for entry in entries]


def encode_hard_state(state: HardState) -> bytes:
    """Return the record payload of a hard state."""
    return _HARD_STATE.pack(_HARD_STATE_TAG, state.term, state.vote, state.commit)


def encode_reset(reset: Reset) -> bytes:
    """Return the record payload of a reset."""
    return _RESET.pack(_RESET_TAG, reset.index, reset.term)


def encode_checkpoint(checkpoint: Checkpoint) -> bytes:
    """Return the record payload of a checkpoint, the first record of a segment."""
    state = checkpoint.hard_state
    return _CHECKPOINT.pack(
        _CHECKPOINT_TAG, checkpoint.log_id, state.term, state.vote, state.commit,
        checkpoint.last_index, checkpoint.last_term,
    )  # fmt: skip


def decode_payload(data: bytes) -> Payload | str:
    """Return the decoded payload, or a description of why it cannot be decoded."""
    tag = data[0] if data else 0
    try:
        match tag:
            case 1:
                return _decode_entry(data)
            case 2:
                _, term, vote, commit = _HARD_STATE.unpack(data)
                return HardState(term, vote, commit)
            case 3:
                _, index, term = _RESET.unpack(data)
                return Reset(index, term)
            case 4:
                _, log_id, term, vote, commit, index, last_term = _CHECKPOINT.unpack(data)
                return Checkpoint(log_id, HardState(term, vote, commit), index, last_term)
    except (struct.error, ValueError) as error:
        return (
            f"cannot decode a record of kind {tag} ({error}): it may have been written by a newer "
            "version"
        )
    return f"unknown record kind {tag}: the record may have been written by a newer version"


def _decode_entry(data: bytes) -> Entry:
    _, kind, term, index = _ENTRY.unpack_from(data)
    return Entry(term, index, EntryKind(kind), data[ENTRY_HEADER_BYTES:])
