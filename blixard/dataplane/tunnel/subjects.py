"""Derives the ticket subjects for the data channels of a tunnel.

A data channel is a direct TLS connection between two nodes for bulk data. A ticket is a one-time
credential for opening a data channel. A *subject* is a SHA-256 that identifies what a data channel
carries. Each ticket is issued for one subject, and is valid only for a channel with that subject.
"""

from __future__ import annotations

import hashlib

STREAMS = ("control", "disks", "memory", "files")
"""The sockets of a migration; see `blixard.hypervisor.contract.migration.MigrationSockets`."""
REPLICATION_PREFIX = "copy of "
"""A replication tunnel uses this prefix and the VM's UUID in place of an operation ID."""


def tunnel_subject(operation: str) -> str:
    """Return the subject of a tunnel's first channel, which carries the heartbeat."""
    return hashlib.sha256(operation.encode()).hexdigest()


def stream_subject(ticket: bytes, stream: str) -> str:
    """Return the subject for one of `STREAMS` in the tunnel that was opened with `ticket`."""
    return hashlib.sha256(ticket + stream.encode()).hexdigest()
