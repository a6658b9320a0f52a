"""Detects connections whose peer never authenticates.

gRPC silently rejects a caller without a certificate from the cluster CA. However, gRPC requests the
server certificate at the start of each connection, and a real node then makes a call at once. A
connection without a call therefore indicates a failed handshake.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

LIMIT_SECONDS = 30.0
"""How long a node may take from connecting to its first call."""

# The kernel does not reuse a connection's port within this time.
_SAME_SECONDS = 60.0
_ADDRESSES_MAX = 1000


class Handshakes:
    """Compares the number of started connections with the number of authenticated connections.

    :param unproved: called for each connection on which no authenticated call arrived.
    """

    def __init__(self, unproved: Callable[[], None]) -> None:
        self._unproved = unproved
        self._under_way = 0
        self._proved = 0
        self._seen: dict[str, float] = {}

    def began(self) -> None:
        """Record the start of a connection."""
        self._under_way += 1
        asyncio.get_running_loop().call_later(LIMIT_SECONDS, self._due)

    def proved(self, address: str) -> None:
        """Record a call from `address` with a certificate from the cluster CA."""
        now = asyncio.get_running_loop().time()
        seen = self._seen.get(address)
        if seen is None or now - seen > _SAME_SECONDS:
            # Capped, so that an old connection that resumes cannot mask a later failed handshake.
            self._proved = min(self._proved + 1, self._under_way)
            if len(self._seen) >= _ADDRESSES_MAX:
                self._seen = {
                    at: when for at, when in self._seen.items() if now - when < _SAME_SECONDS
                }
        self._seen[address] = now

    def _due(self) -> None:
        self._under_way -= 1
        if self._proved:
            self._proved -= 1
        else:
            self._unproved()
