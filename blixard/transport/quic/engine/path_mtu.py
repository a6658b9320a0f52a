"""Path MTU discovery (RFC 8899): probes larger datagram sizes and uses those that arrive.

The CPU time per datagram hardly depends on the datagram's size, so jumbo frames cut the CPU time of
bulk transfers to a quarter.
"""

from __future__ import annotations

from aioquic.quic.configuration import SMALLEST_MAX_DATAGRAM_SIZE

SIZES = (1452, 8952, 16300)
"""The sizes to probe: Ethernet with IPv6, jumbo frames, and the best size for loopback."""

_TRIES = 3


class PathMtu:
    """The current datagram size and the next size to probe.

    :param largest: the upper limit.
    """

    def __init__(self, largest: int) -> None:
        self.size = SMALLEST_MAX_DATAGRAM_SIZE
        self._sizes = tuple(size for size in SIZES if size <= largest)
        self._next = 0
        self._tries = 0
        self._probe_in_flight = False

    def next_probe_size(self) -> int:
        """Return a size to probe now, or 0. Report the result with `record_probe`."""
        if self._probe_in_flight or self._next == len(self._sizes) or self._tries == _TRIES:
            return 0
        self._probe_in_flight = True
        return self._sizes[self._next]

    def record_probe(self, size: int, *, arrived: bool) -> None:
        """Record the result of a probe."""
        self._probe_in_flight = False
        if arrived:
            self.size = size
            self._next += 1
            self._tries = 0
        else:
            self._tries += 1

    def reset(self) -> None:
        """Restart from the minimum size, because losses suggest that the path has changed."""
        self.size = SMALLEST_MAX_DATAGRAM_SIZE
        self._next = self._tries = 0
