"""What the loops for standby copies are handed by the daemon."""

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
"""Asked with a member's name, a VM's UUID and an epoch whether it may send. Raises BlixardError."""


class StandbyWays(Protocol):
    """Connections between members on which each knows who the other one is."""

    def connect(
        self, holder: str, uuid: str, epoch: int
    ) -> AbstractAsyncContextManager[socket.socket]:
        """One to a holder, for a checkpoint of a VM. :raises BlixardError: why there is none."""
        ...

    def serve(self, admit: Admit) -> None:
        """Let members connect from now on."""
        ...


@dataclass(frozen=True, kw_only=True)
class StandbyPorts:
    """`vms` is what the node's VMs are worked on with. `now_ms` is Unix time. `sent` hears of the
    bytes of each attempt to renew a copy, and whether it worked.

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
