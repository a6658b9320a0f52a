"""The dependencies that the daemon passes to the replication loops."""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol

from blixard.reconcile.ports import Ports

Serve = Callable[[socket.socket], None]
"""Takes over a connection from a VM's node."""
Admit = Callable[[str, str, int], Awaitable[Serve]]
"""Authorizes a transfer, given the sender's name, VM UUID and permit epoch. Raises BlixardError."""


class StandbyWays(Protocol):
    """Mutually authenticated connections between nodes, for replication."""

    def connect(
        self, holder: str, uuid: str, epoch: int
    ) -> AbstractAsyncContextManager[socket.socket]:
        """Connect to a replica node to send a checkpoint of a VM.

        :raises BlixardError: if the connection cannot be made.
        """
        ...

    def serve(self, admit: Admit) -> None:
        """Accept connections from other nodes from now on."""
        ...


@dataclass(frozen=True, kw_only=True)
class StandbyPorts:
    """The dependencies of the replication loops.

    `vms` holds the VM loop's dependencies. `now_ms` returns Unix time. `sent` is called after each
    attempt to update a replica, with the bytes sent and whether the attempt succeeded.

    Replicas are scrubbed every `scrub_interval_seconds` (0: never). `scrubbed` is called with the
    bytes read, and `found_damage` once for each replica that fails verification.
    """

    vms: Ports
    ways: StandbyWays
    now_ms: Callable[[], int]
    sent: Callable[[int, bool], None]
    scrub_interval_seconds: float
    scrub_bytes_per_second: int
    scrubbed: Callable[[int], None]
    found_damage: Callable[[], None]
