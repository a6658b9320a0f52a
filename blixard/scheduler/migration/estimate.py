"""Estimates the duration of a planned migration, using only the cluster state. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil, inf
from statistics import median_low
from typing import NamedTuple

from blixard.model.operation import MigrationWay, OperationRecord, OperationState, Progress
from blixard.model.replicated.records import ImageRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.syntax.sizes import format_bytes
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes_of

SAMPLES = 5
"""The number of earlier migrations from which the rate and the fixed overhead are estimated."""
SAMPLE_BYTES_MIN = 16 * MIB
"""The rate of a smaller transfer shows how long it took to start, and not the speed of the link."""
OVERHEAD_SECONDS_MAX = 30.0
"""Upper limit for the overhead, which is the time that a migration does not spend copying.

A longer time means that the migration was waiting for something.
"""


class MigrationEstimate(NamedTuple):
    """The estimated rate and total duration; 0 if unknown."""

    bytes_per_second: int = 0
    seconds: int = 0


def memory_bytes(state: ClusterState, operation: OperationRecord) -> int:
    """Return the maximum amount of guest memory that the migration transfers."""
    vm = state.vms.get(operation.vm)
    return taken(vm).memory_mib * MIB if vm and operation.way is MigrationWay.LIVE else 0


def estimate_migration(
    state: ClusterState, operation: OperationRecord, total_bytes: int
) -> MigrationEstimate:
    """Estimate from the latest completed migrations, preferably between the same two nodes."""
    limit = operation.mib_per_second * MIB
    endpoints = {operation.source, operation.target}
    earlier = sorted(
        (old for old in state.operations.values() if _has_usable_rate(old, operation)),
        key=lambda old: ({old.source, old.target} == endpoints, old.since_ms),
        reverse=True,
    )
    if not earlier:
        return MigrationEstimate(limit, -(-total_bytes // limit) if limit else 0)
    same_route = [old for old in earlier if {old.source, old.target} == endpoints]
    rates = (old.progress.bytes_per_second for old in (same_route or earlier)[:SAMPLES])
    measured_rate = median_low(rates)
    rate = min(measured_rate, limit or measured_rate)
    overhead = median_low(map(_overhead_seconds, earlier[:SAMPLES]))
    return MigrationEstimate(rate, ceil(total_bytes / rate + overhead))


def _overhead_seconds(migration: OperationRecord) -> float:
    """Return the time that a completed migration spent on work other than copying.

    An example is the time to start QEMU.

    Time in the queue and in failed attempts is excluded, because it does not predict the next
    migration. That time cannot be excluded for records from older Blixard versions, which lack
    `sent_at_ms`. The result is therefore also capped.
    """
    took = (migration.since_ms - (migration.sent_at_ms or migration.created_at_ms)) / 1000
    copying = migration.progress.bytes_total / migration.progress.bytes_per_second
    return min(max(0.0, took - copying), OVERHEAD_SECONDS_MAX)


def image_fetch_notes(state: ClusterState, operation: OperationRecord) -> tuple[str, ...]:
    """Return a note for each image that the target must fetch first."""
    return tuple(
        f"{operation.target} must first fetch image {image.key} ({format_bytes(image.size_bytes)})"
        for image in _missing_images(state, operation)
    )


def _missing_images(state: ClusterState, operation: OperationRecord) -> Iterator[ImageRecord]:
    vm = state.vms.get(operation.vm)
    for sha256 in dict.fromkeys(sha256 for _, sha256 in vm.images) if vm else ():
        image = state.image_by_content(sha256)
        if image is not None and operation.target not in source_nodes_of(state, sha256):
            yield image


def is_representative(progress: Progress) -> bool:
    """Return whether a transfer has sent enough for its rate to predict anything."""
    return progress.bytes_per_second > 0 and progress.bytes_done >= SAMPLE_BYTES_MIN


def _has_usable_rate(past: OperationRecord, planned: OperationRecord) -> bool:
    """Return whether a past migration's rate applies. A lower rate limit hides the link's speed."""
    was_throttled = 0 < past.mib_per_second < (planned.mib_per_second or inf)
    is_completed = past.state is OperationState.COMPLETED
    return is_completed and is_representative(past.progress) and not was_throttled
