"""Estimates the bandwidth of a connection to a peer from the sender's statistics. No I/O."""

from __future__ import annotations

from math import inf

from blixard.dataplane.channel.ports import SendStats

SAMPLE_BYTES_MIN = 400_000
"""The bytes to send before the first estimate.

Some slow links absorb an initial burst at full speed, which makes a small sample look too fast.
On some links the burst is larger than `SAMPLE_BYTES_MIN`, but it is rarely twice as large.
"""

SLOW_START_ROUND_TRIPS = 6
"""The round trips that TCP slow start (RFC 5681) is assumed to take.

In that time, the window grows from 14 kB to the size of a piece, the unit of an image transfer.

That time depends on latency and not on bandwidth, so the estimate excludes it.
"""


class BandwidthEstimator:
    """The lowest bandwidth measured on a link, in bytes per second; `inf` before any measurement.

    The estimate never rises. Once a link is known to be slow, it carries small delta patches
    instead of plain data, which is too little traffic for another reliable measurement.
    """

    def __init__(self) -> None:
        self.bytes_per_second = inf
        self.is_settled = False  # whether enough has been sent to exceed a link's initial burst
        self._baseline: SendStats | None = None

    def update(self, stats: SendStats) -> None:
        """Update the estimate from the traffic since the first call."""
        before = self._baseline = self._baseline or stats
        sent_bytes = stats.bytes - before.bytes
        seconds = stats.seconds - before.seconds - SLOW_START_ROUND_TRIPS * stats.round_trip_seconds
        self.is_settled = sent_bytes >= 4 * SAMPLE_BYTES_MIN
        if sent_bytes >= SAMPLE_BYTES_MIN and seconds > 0:
            self.bytes_per_second = min(self.bytes_per_second, sent_bytes / seconds)
