"""Detects connections whose peer never authenticates.

gRPC silently rejects a caller without a certificate from the cluster CA. Such callers are detected
indirectly. gRPC asks this process for the server certificate at the start of each connection, so
every connection is noticed. A real node makes a call as soon as it has connected. A connection
without a call therefore indicates a failed handshake.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

FIRST_CALL_SECONDS = 30.0
"""How long a node may take from connecting to its first call."""

# Calls from the same address and port within this time belong to one connection, because the kernel
# does not reuse a port that soon.
_SAME_CONNECTION_SECONDS = 60.0
_ADDRESSES_MAX = 1000


class HandshakeTracker:
    """Compares the number of started connections with the number of authenticated connections.

    :param on_unauthenticated: called for each connection on which no authenticated call arrived.
    """

    def __init__(self, on_unauthenticated: Callable[[], None]) -> None:
        self._on_unauthenticated = on_unauthenticated
        self._pending = 0
        self._authenticated = 0
        self._seen: dict[str, float] = {}

    def record_started(self) -> None:
        """Record the start of a connection."""
        self._pending += 1
        asyncio.get_running_loop().call_later(FIRST_CALL_SECONDS, self._on_timeout)

    def record_authenticated(self, address: str) -> None:
        """Record a call from `address` with a certificate from the cluster CA."""
        now = asyncio.get_running_loop().time()
        last_call_at = self._seen.get(address)
        if last_call_at is None or now - last_call_at > _SAME_CONNECTION_SECONDS:
            # The first call after a long pause looks like a new connection, even on an old one.
            # Cap the count at the number of pending connections. Otherwise the surplus would make a
            # later failed handshake count as authenticated.
            self._authenticated = min(self._authenticated + 1, self._pending)
            if len(self._seen) >= _ADDRESSES_MAX:
                self._seen = {
                    at: when
                    for at, when in self._seen.items()
                    if now - when < _SAME_CONNECTION_SECONDS
                }
        self._seen[address] = now

    def close(self) -> None:
        """Report nothing more. A joining host closes its listener just after a test of its port."""
        self._on_unauthenticated = lambda: None

    def _on_timeout(self) -> None:
        self._pending -= 1
        if self._authenticated:
            self._authenticated -= 1
        else:
            self._on_unauthenticated()
