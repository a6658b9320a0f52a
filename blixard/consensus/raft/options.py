"""Defines the tuning options of the Raft engine. All members should use the same timings."""

from __future__ import annotations

from dataclasses import dataclass

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Timings and limits on memory and disk use. Each limit is an upper bound, not a target."""

    tick_seconds: float = 0.1
    """Duration of one tick of the core's clock, which is also the heartbeat interval.

    While the cluster is idle and healthy, that interval is a third of the election timeout.
    """

    election_ticks: int = 10
    """Minimum election timeout in ticks. The actual timeout is random, up to twice this value."""

    leader_wait_seconds: float = 10.0
    """How long a proposal or a read waits for a leader."""

    stall_seconds: float = 5.0
    """How long a leader's disk or state machine may be busy before it yields to faster voters."""

    hung_seconds: float = 30.0
    """How long a member keeps sending messages while its disk or state machine is busy.

    A member whose disk hangs for longer falls silent, and so stops counting towards the quorum.
    """

    snapshot_entries: int = 10_000
    """Number of entries since the last snapshot that triggers the next snapshot."""

    snapshot_bytes: int = 64 * MIB
    """Payload bytes since the last snapshot that trigger the next snapshot."""

    queue_entries: int = 8_192
    """Maximum number of proposals waiting to be appended. Further proposals are rejected."""

    queue_bytes: int = 64 * MIB
    """Maximum payload bytes waiting to be appended."""

    batch_entries: int = 512
    """Maximum number of proposals appended in one batch."""

    batch_bytes: int = 8 * MIB
    """Maximum payload bytes in one batch. A larger entry forms a batch of its own."""

    message_bytes: int = MIB
    """Maximum bytes of entries in one message. A message can always hold one entry."""

    apply_bytes: int = MIB // 4
    """Maximum bytes of entries applied per `Ready` (one batch of work from the Raft core)."""

    slice_entries: int = 64
    """Number of entries applied before yielding to the event loop."""
