"""Defines the limits and timeouts of the etcd engine."""

from __future__ import annotations

from dataclasses import dataclass

MIB = 1024 * 1024

BATCH_BYTES_MAX = 960 * 1024
"""Maximum payload bytes in one etcd value.

With its framing, such a value stays below 1 MiB. By default etcd accepts requests of up to 1.5 MiB.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Limits on memory and time. Each is an upper bound, not a target."""

    lease_seconds: int = 10
    """The etcd lease TTL: another node takes over if the log's writer is unreachable this long."""

    snapshot_entries: int = 10_000
    """Number of entries since the last snapshot that triggers the next snapshot."""

    snapshot_bytes: int = 64 * MIB
    """Payload bytes since the last snapshot that trigger the next snapshot."""

    piece_bytes: int = MIB
    """Maximum bytes of a snapshot in one etcd value."""

    queue_entries: int = 8_192
    """Maximum number of proposals waiting for etcd. Further proposals are rejected."""

    queue_bytes: int = 64 * MIB
    """Maximum payload bytes waiting for etcd."""

    batch_entries: int = 512
    """Maximum number of entries in one append.

    The entries of one append are applied without yielding to the event loop.
    """

    start_seconds: float = 60.0
    """How long `start` waits for an unresponsive etcd."""

    outage_seconds: float = 10.0
    """How long etcd may be unresponsive before new proposals and reads are rejected."""

    stop_seconds: float = 30.0
    """How long `stop` waits for the outcome of the accepted proposals."""
