"""The command with which a member reports that the disk of its Raft log is slow."""

from __future__ import annotations

from blixard.model.base import Value

SLOW_FLUSH_MS = 1000
"""A disk is slow if a flush takes as long as the shortest election timeout."""
RECOVERED_FLUSH_MS = 500
"""A slow disk has recovered once its flushes take less."""
CRITICAL_FLUSH_MS = 3000
"""If the quorum flushes this slowly, an election and a renewal can outlast the default lease."""


class ReportFlushTime(Value, frozen=True, tag="report_flush_time"):
    """Sets `MemberRecord.slow_flush_ms` of the proposing member. 0 means that the disk is fast."""

    slow_flush_ms: int
