"""Decides whether the memory that a live migration has left to send is still falling. No I/O.

QEMU learns of newly dirtied pages only when it synchronizes its dirty bitmap. In between, the
remaining memory always falls, so only the values just after a synchronization can be compared.
The number of synchronizations says nothing about progress: QEMU 7.2 synchronizes once per pass
over the memory, and QEMU 10 also every 5 s.

The transfer is therefore judged in *rounds*, whose length follows the amount of remaining memory.
See docs/design/migration.md#convergence.
"""

from __future__ import annotations

from typing import NamedTuple

ROUND_MS_MIN = 2_000
"""The last passes are very short, and QEMU's throttling of the guest needs time to act."""

PROGRESS_PERCENT = 5
"""The share of the memory sent in a round by which the remaining memory must fall."""


class Sample(NamedTuple):
    """The state of the transfer just after a synchronization of the dirty bitmap.

    :param sent_bytes: the memory sent so far. Compressed pages and zero pages count in full, as
        they do in `remaining_bytes`.
    :param throttle_percent: the share of CPU time that QEMU's auto-converge takes from the guest.
    """

    time_ms: int
    sent_bytes: int
    remaining_bytes: int
    throttle_percent: int


class Round(NamedTuple):
    """The part of the transfer between two samples."""

    start: Sample
    end: Sample

    @property
    def duration_ms(self) -> int:
        """The time between the samples."""
        return self.end.time_ms - self.start.time_ms

    @property
    def sent_bytes(self) -> int:
        """The memory that was sent in this round."""
        return self.end.sent_bytes - self.start.sent_bytes

    @property
    def is_complete(self) -> bool:
        """Whether half of the memory that remained at the start has been sent or skipped.

        A burst of writes or a slow minute on the link thus cannot decide a transfer of hours.
        """
        handled = max(self.sent_bytes, self.start.remaining_bytes - self.end.remaining_bytes)
        return self.duration_ms >= ROUND_MS_MIN and 2 * handled >= self.start.remaining_bytes

    @property
    def needed_downtime_ms(self) -> int:
        """The time to send the remaining memory at this round's rate."""
        return self.end.remaining_bytes * self.duration_ms // max(1, self.sent_bytes)

    def ends_below(self, remaining_bytes: int) -> bool:
        """Return whether clearly less memory remains at the end than `remaining_bytes`."""
        fall = remaining_bytes - self.end.remaining_bytes
        return fall * 100 > self.sent_bytes * PROGRESS_PERCENT
