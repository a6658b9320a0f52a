"""Summarizes a node's latest samples by minute, for load balancing. Does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from blixard.model.requests.usage import (
    RECENT_MINUTES,
    USAGE_SAMPLE_SECONDS,
    GetRecentUsageReply,
    RecentUsage,
    Usage,
)
from blixard.usage.history import HOST

_MINUTE_MS = 60_000

RECENT_ROUNDS = (RECENT_MINUTES + 1) * 60 // USAGE_SAMPLE_SECONDS
"""The sampling rounds to keep. The extra minute serves a leader whose clock is behind."""


def summarize(rounds: Iterable[Mapping[str, Usage]], end_ms: int) -> GetRecentUsageReply:
    """Return the usage of the host and of each VM in the minutes before `end_ms`.

    :param rounds: the samples of each sampling round, by subject.
    """
    start_ms = end_ms - RECENT_MINUTES * _MINUTE_MS
    minutes: defaultdict[str, list[list[Usage]]] = defaultdict(
        lambda: [[] for _ in range(RECENT_MINUTES)]
    )
    for samples in rounds:
        for subject, sample in samples.items():
            if start_ms <= sample.at_ms < end_ms:
                minutes[subject][(sample.at_ms - start_ms) // _MINUTE_MS].append(sample)
    host = minutes[HOST]
    round_counts = [len(samples) or 1 for samples in host]
    return GetRecentUsageReply(
        host=_averages("", host, round_counts),
        vms=tuple(
            _averages(uuid, minutes[uuid], round_counts) for uuid in sorted(minutes.keys() - {HOST})
        ),
        memory_total_bytes=max(
            (int(sample.memory_total_bytes) for minute in host for sample in minute), default=0
        ),
    )


def _averages(
    uuid: str, minutes: Sequence[Sequence[Usage]], round_counts: Sequence[int]
) -> RecentUsage:
    """Average over all rounds of a minute, so that the shares of a migrated VM's nodes add up."""
    by_minute = list(zip(minutes, round_counts, strict=True))
    return RecentUsage(
        uuid=uuid,
        busy_cpus=tuple(
            round(sum(sample.cpu_percent * sample.cpus for sample in samples) / 100 / count, 3)
            for samples, count in by_minute
        ),
        memory_used_bytes=tuple(
            sum(sample.memory_used_bytes for sample in samples) // count
            for samples, count in by_minute
        ),
        sample_counts=tuple(map(len, minutes)),
    )
