"""Decides which image to scrub (verify) next, and limits the read rate. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class DueImage(msgspec.Struct, frozen=True, kw_only=True):
    """The next image to verify, and the due time in Unix seconds."""

    sha256: str
    due_at: float


def next_due(
    verified: Mapping[str, float],
    *,
    now: float,
    interval_seconds: float,
    postponed: Mapping[str, float],
) -> DueImage | None:
    """Return the image that is due first, normally the least recently verified image.

    Verification times are stored on disk, so the schedule survives a daemon restart. If the clock
    has been set back, an image's verification time may lie in the future. Such an image is due
    immediately.

    :param verified: the time of each image's last verification, whatever the result. For an image
        that was never verified, this is the time at which it was stored.
    :param postponed: the retry time of each image that could not be read.
    """
    due = [
        DueImage(
            sha256=sha256,
            due_at=max(_due_time(verified_at, now, interval_seconds), postponed.get(sha256, 0.0)),
        )
        for sha256, verified_at in verified.items()
    ]
    return min(due, key=lambda candidate: (candidate.due_at, candidate.sha256), default=None)


def _due_time(verified_at: float, now: float, interval_seconds: float) -> float:
    return now if verified_at > now else verified_at + interval_seconds


def pause_seconds(done_bytes: int, elapsed_seconds: float, bytes_per_second: int) -> float:
    """Return the pause that keeps the average read rate at or below `bytes_per_second`."""
    return max(0.0, done_bytes / bytes_per_second - elapsed_seconds)
