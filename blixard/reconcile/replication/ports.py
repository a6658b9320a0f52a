"""The dependencies that the daemon passes to the replication loops.

A scrub reads a whole replica and compares each block with its checksum.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol

from blixard.reconcile.ports import ReconcilePorts

ConnectionHandler = Callable[[socket.socket], None]
"""Takes over a connection from a VM's node."""
AdmitCallback = Callable[[str, str, int], Awaitable[ConnectionHandler]]
"""Authorizes a transfer, or raises BlixardError.

The arguments are the sender's name, the VM's UUID, and the epoch of the sender's run permit (the
fencing token that allows one node to run the VM).
"""


class ReplicationTransport(Protocol):
    """Mutually authenticated connections between nodes, for replication."""

    def connect(
        self, replica_node: str, uuid: str, epoch: int
    ) -> AbstractAsyncContextManager[socket.socket]:
        """Connect to a replica node to send a checkpoint of a VM.

        :raises BlixardError: if the connection cannot be made.
        """
        ...

    def serve(self, admit: AdmitCallback) -> None:
        """Accept connections from other nodes from now on."""
        ...


@dataclass(frozen=True, kw_only=True)
class ReplicationPorts:
    """The dependencies of the replication loops.

    `vms` holds the VM loop's dependencies. `now_ms` returns Unix time. `on_sent` is called after
    each attempt to update a replica, with the bytes sent and whether the attempt succeeded.

    Replicas are scrubbed every `scrub_interval_seconds` (0: never). `on_scrubbed` is called with
    the bytes read, and `on_damage` once for each replica that fails verification.
    """

    vms: ReconcilePorts
    transport: ReplicationTransport
    now_ms: Callable[[], int]
    on_sent: Callable[[int, bool], None]
    scrub_interval_seconds: float
    scrub_bytes_per_second: int
    on_scrubbed: Callable[[int], None]
    on_damage: Callable[[], None]
