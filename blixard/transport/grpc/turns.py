"""Limits how many frames of one client are processed before other clients get a turn."""

from __future__ import annotations

FRAMES_SHARED = 32
"""Frames per turn when several clients are active; typically 8 calls."""

FRAMES_ALONE = 128
"""Frames per turn for a single active client. Larger log batches raise its write throughput."""

_ALONE_SECONDS = 0.1


class Turns:
    """Tracks whether one or several clients of a server are active."""

    def __init__(self) -> None:
        self._last: object = None
        self._alone_from = 0.0

    def frames(self, client: object, now: float) -> int:
        """Return how many of the client's frames may be processed.
        :param now: in seconds.
        """
        if client is not self._last:
            self._last = client
            self._alone_from = now + _ALONE_SECONDS
        return FRAMES_ALONE if now >= self._alone_from else FRAMES_SHARED
