"""Limits how many HTTP/2 frames of one client are processed before other clients get a turn."""

from __future__ import annotations

FRAMES_SHARED = 32
"""Frames per turn when several clients are active: about 8 calls, at 4 frames per call."""

FRAMES_EXCLUSIVE = 128
"""Frames per turn for a single active client.

More frames per turn put more of the client's writes into one Raft log batch, which raises the write
throughput.
"""

_EXCLUSIVE_AFTER_SECONDS = 0.1


class FrameQuota:
    """Tracks whether one or several clients of a server are active."""

    def __init__(self) -> None:
        self._last_client: object = None
        self._exclusive_from = 0.0

    def frames_for(self, client: object, now: float) -> int:
        """Return how many of the client's frames may be processed.

        :param now: in seconds.
        """
        if client is not self._last_client:
            self._last_client = client
            self._exclusive_from = now + _EXCLUSIVE_AFTER_SECONDS
        return FRAMES_EXCLUSIVE if now >= self._exclusive_from else FRAMES_SHARED
