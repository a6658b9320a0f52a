"""Defines the tuning options of a member's store."""

from __future__ import annotations

import msgspec

from blixard.consensus.storage.log import SEGMENT_BYTES
from blixard.consensus.storage.raft.log import RECENT_BYTES, TAIL_BYTES, ZERO_BYTES


class StoreOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Sizes in bytes. Each is an upper bound, not a target."""

    segment_bytes: int = SEGMENT_BYTES
    """Segment size at which the log starts a new segment file."""

    tail_bytes: int = TAIL_BYTES
    """Size of the in-memory cache of the last entries of the log."""

    recent_bytes: int = RECENT_BYTES
    """Size of the in-memory cache of older entries that were read from disk."""

    zero_bytes: int = ZERO_BYTES
    """Zeros preallocated after the end of the log, so that the file rarely has to grow."""
