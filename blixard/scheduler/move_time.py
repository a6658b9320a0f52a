"""What a move that has not begun will take, as far as the state knows it. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from statistics import median_low
from typing import NamedTuple

from blixard.model.operation import MigrationWay, OperationRecord, OperationState
from blixard.model.record import ImageRecord
from blixard.model.sizes import format_bytes
from blixard.model.taken import taken
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources_of

SAMPLES = 5
"""The fixed cost of a migration is estimated from this many earlier ones."""
OVERHEAD_SECONDS_MAX = 30.0
"""A migration that took longer than this beside its copying has waited for something."""


class Expected(NamedTuple):
    """A rate, and the seconds in all; 0 where nobody knows."""

    bytes_per_second: int = 0
    seconds: int = 0


def memory_bytes(state: ClusterState, one: OperationRecord) -> int:
    """What of a guest's memory goes along, at most."""
    vm = state.vms.get(one.vm)
    return taken(vm).memory_mib * MIB if vm and one.way is MigrationWay.LIVE else 0


def expected(state: ClusterState, one: OperationRecord, total_bytes: int) -> Expected:
    """How a move of so many bytes will go, by the last one that went, best between its nodes."""
    limit = one.mib_per_second * MIB
    ends = {one.source, one.target}
    earlier = sorted(
        filter(_tells, state.operations.values()),
        key=lambda old: ({old.source, old.target} == ends, old.since_ms),
        reverse=True,
    )
    if not earlier:
        return Expected(limit, -(-total_bytes // limit) if limit else 0)
    seen = earlier[0].progress.bytes_per_second
    rate = min(seen, limit or seen)
    overhead = median_low(map(_overhead_seconds, earlier[:SAMPLES]))
    return Expected(rate, ceil(total_bytes / rate + overhead))


def _overhead_seconds(old: OperationRecord) -> float:
    """The time that a completed migration took beside its copying, for example to start QEMU.

    Time in the queue and failed attempts say nothing about the next migration. Records from before
    INTEGRITY_LEVEL include them, so the result is also capped.
    """
    took = (old.since_ms - (old.sent_at_ms or old.created_at_ms)) / 1000
    copying = old.progress.bytes_total / old.progress.bytes_per_second
    return min(max(0.0, took - copying), OVERHEAD_SECONDS_MAX)


def fetched_first(state: ClusterState, one: OperationRecord) -> tuple[str, ...]:
    """The images that the target has to fetch before, in words."""
    return tuple(
        f"{one.target} fetches the image {image.key} first ({format_bytes(image.size_bytes)})"
        for image in _lacking(state, one)
    )


def _lacking(state: ClusterState, one: OperationRecord) -> Iterator[ImageRecord]:
    vm = state.vms.get(one.vm)
    for sha256 in dict.fromkeys(sha256 for _, sha256 in vm.images) if vm else ():
        image = state.image_by_content(sha256)
        if image is not None and one.target not in sources_of(state, sha256):
            yield image


def _tells(old: OperationRecord) -> bool:
    """Whether a move shows how fast another one will be."""
    return old.state is OperationState.COMPLETED and old.progress.bytes_per_second > 0
