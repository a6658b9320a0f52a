"""Computes usage from counters, and joins the histories of several nodes. Does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from blixard.hypervisor.contract.usage import UsageCounters
from blixard.model.requests.usage import (
    USAGE_SAMPLE_SECONDS,
    GetLocalUsageReply,
    Usage,
    UsageRange,
)

MEASURES = (
    "cpu_percent",
    "cpus",
    "memory_used_bytes",
    "memory_total_bytes",
    "disk_read_bytes_per_second",
    "disk_write_bytes_per_second",
    "network_receive_bytes_per_second",
    "network_transmit_bytes_per_second",
    "storage_used_bytes",
    "storage_total_bytes",
    "cpu_wait_percent",
)
"""The fields of `Usage` that are averaged, in the order in which the history files store them."""

_SHORTEST_SECONDS = 0.5
"""CPU time is counted in ticks of 10 ms, so a rate over a shorter time would be mostly noise."""


def usage_between(
    before: UsageCounters | None, after: UsageCounters, *, at_ms: int, node: str
) -> Usage | None:
    """Return the average usage between two readings, or None if there is no usable baseline."""
    if before is None or before.started_at != after.started_at:
        # There is no reading since the guest's start. If the guest has only just started or
        # migrated here, use its start as the baseline, because the counters were zero then.
        if after.read_at - after.started_at > 2 * USAGE_SAMPLE_SECONDS:
            return None
        before = UsageCounters(read_at=after.started_at)
    seconds = max(after.read_at - before.read_at, _SHORTEST_SECONDS)

    def rate(earlier: float, later: float) -> float:
        return max(later - earlier, 0) / seconds  # a total shrinks when a device is removed

    busy_cores = rate(before.cpu_seconds, after.cpu_seconds)
    waiting_cpus = rate(before.cpu_wait_seconds, after.cpu_wait_seconds)
    values = (
        # QEMU's own threads can take a VM above the capacity of its virtual CPUs.
        min(100 * busy_cores / max(after.cpus, 1), 100),
        after.cpus,
        after.memory_used_bytes,
        after.memory_total_bytes,
        rate(before.disk_read_bytes, after.disk_read_bytes),
        rate(before.disk_written_bytes, after.disk_written_bytes),
        rate(before.network_received_bytes, after.network_received_bytes),
        rate(before.network_transmitted_bytes, after.network_transmitted_bytes),
        after.storage_used_bytes,
        after.storage_total_bytes,
        min(100 * waiting_cpus / max(after.cpus, 1), 100),
    )
    return from_values(values, at_ms=at_ms, node=node)


def to_values(usage: Usage) -> list[float]:
    """Return the `MEASURES` of a sample."""
    return [getattr(usage, name) for name in MEASURES]


def from_values(values: Sequence[float], *, at_ms: int, node: str) -> Usage:
    """Return the sample that has these `MEASURES`."""
    fields: dict[str, Any] = {
        name: round(float(value), 2) if name.endswith("_percent") else round(value)
        for name, value in zip(MEASURES, values, strict=True)
    }
    return Usage(at_ms=at_ms, node=node, **fields)


def newest_sample_ms(now_ms: int) -> int:
    """Return the start of the newest sampling interval that has ended."""
    interval_ms = USAGE_SAMPLE_SECONDS * 1000
    return now_ms - now_ms % interval_ms - interval_ms


def window_ms(usage_range: UsageRange, now_ms: int) -> tuple[int, int]:
    """Return the start times of the first and the last step of a range, such as the last day.

    A step is the interval that one point of the history covers.
    """
    step_ms = usage_range.step_seconds * 1000
    end_ms = newest_sample_ms(now_ms) // step_ms * step_ms
    return end_ms - (usage_range.steps - 1) * step_ms, end_ms


def join_histories(histories: Iterable[GetLocalUsageReply]) -> list[Usage]:
    """Return the points of all nodes, oldest first.

    Several nodes have a point for the step in which a VM migrated. These points are averaged,
    weighted by their numbers of samples.
    """
    by_step: defaultdict[int, list[tuple[Usage, int]]] = defaultdict(list)
    for history in histories:
        for point, count in zip(history.points, history.sample_counts, strict=True):
            by_step[point.at_ms].append((point, count))
    return [_average(by_step[at_ms]) for at_ms in sorted(by_step)]


def _average(points: Sequence[tuple[Usage, int]]) -> Usage:
    main, _ = max(points, key=lambda entry: (entry[1], entry[0].node))
    if len(points) == 1:
        return main
    total = sum(count for _, count in points)
    values = [
        sum(getattr(point, name) * count for point, count in points) / total for name in MEASURES
    ]
    return from_values(values, at_ms=main.at_ms, node=main.node)
