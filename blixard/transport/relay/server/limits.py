"""The limits that keep one client from exhausting the relay. No I/O."""

from __future__ import annotations

from typing import Annotated

import msgspec

_MIB = 1024 * 1024
_FRAME_COST_MIN = 2048
"""Each frame counts as at least this many bytes toward the rate limit.

Small frames use little bandwidth, but still cost CPU time.
"""

_Count = Annotated[int, msgspec.Meta(ge=1)]
_Seconds = Annotated[float, msgspec.Meta(gt=0)]


class RelayLimits(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The ``[limits]`` table of the relay's configuration. See docs/guides/nat.md."""

    bytes_per_second: Annotated[int, msgspec.Meta(ge=0)] = 64 * _MIB
    queue_bytes: Annotated[int, msgspec.Meta(ge=128 * 1024)] = 2 * _MIB
    connections: _Count = 256
    connections_per_peer: _Count = 4
    handshakes_per_address: _Count = 64
    handshake_seconds: _Seconds = 10.0
    ping_seconds: _Seconds = 15.0


class RateLimit:
    """A token bucket that holds one second of traffic.

    :param bytes_per_second: 0 disables the limit.
    """

    def __init__(self, bytes_per_second: int, now: float) -> None:
        self._rate = bytes_per_second
        self._tokens = float(bytes_per_second)
        self._updated_at = now

    def charge(self, frame_bytes: int, now: float) -> float:
        """Charge a frame, and return how many seconds must pass before the next frame."""
        if not self._rate:
            return 0.0
        refilled = min(self._rate, self._tokens + (now - self._updated_at) * self._rate)
        self._tokens = refilled - max(frame_bytes, _FRAME_COST_MIN)
        self._updated_at = now
        return max(0.0, -self._tokens / self._rate)
