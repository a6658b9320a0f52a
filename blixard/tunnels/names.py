"""What the lanes of a tunnel are about, as their tickets have it."""

from __future__ import annotations

import hashlib

STREAMS = ("control", "disks", "memory", "files")
"""The sockets of a migration, as vm.migrating.Sockets has them."""
OF_COPY = "copy of "
"""With a VM's UUID, stands for an operation where a tunnel carries a standby copy."""


def of_tunnel(operation: str) -> str:
    """The pulse of a tunnel for an operation."""
    return hashlib.sha256(operation.encode()).hexdigest()


def of_stream(ticket: bytes, stream: str) -> str:
    """One stream of the tunnel that the ticket has opened."""
    return hashlib.sha256(ticket + stream.encode()).hexdigest()
