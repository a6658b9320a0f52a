"""Dry-run estimates of a migration's size, rate and duration."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.operation import MigrationWay, OperationRecord, OperationState, Progress
from blixard.model.volume import MIB
from blixard.scheduler.migration.estimate import (
    OVERHEAD_SECONDS_MAX,
    MigrationEstimate,
    estimate_migration,
    image_fetch_notes,
    memory_bytes,
)
from blixard.state.cluster import ClusterState
from tests.scheduler.placement.test_placement import cluster, image, with_vms
from tests.support.migration.operations import migration_record

GIB = 1 << 30


def completed(name: str, *ends: str, rate: int = 100 * MIB, seconds: int = 15) -> OperationRecord:
    """Return a completed migration of 1 GiB."""
    return migration_record(
        name,
        "x",
        source=ends[0],
        target=ends[1],
        state=OperationState.COMPLETED,
        progress=Progress(bytes_total=GIB, bytes_done=GIB, bytes_per_second=rate),
        created_at_ms=1_000,
        since_ms=1_000 + 1_000 * seconds,
    )


def with_history(*old: OperationRecord) -> ClusterState:
    return replace(cluster(), operations=HashTrieMap({item.id: item for item in old}))


PLANNED = migration_record("", "u-a0", source="a", target="b")


def test_there_is_no_estimate_without_a_completed_migration_or_a_rate_limit() -> None:
    failed = replace(completed("1", "a", "b"), state=OperationState.FAILED)
    assert estimate_migration(with_history(failed), PLANNED, GIB) == MigrationEstimate()
    limited = replace(PLANNED, mib_per_second=64)
    assert estimate_migration(with_history(), limited, GIB) == MigrationEstimate(64 * MIB, 16)


def test_duration_is_transfer_time_plus_overhead() -> None:
    """Transferring 1 GiB took 10.24 s of the 15 s."""
    known = with_history(completed("1", "b", "a"))
    assert estimate_migration(known, PLANNED, GIB) == MigrationEstimate(100 * MIB, 15)
    assert estimate_migration(known, PLANNED, 0).seconds == 5
    assert estimate_migration(known, replace(PLANNED, mib_per_second=50), GIB) == MigrationEstimate(
        50 * MIB, 26
    )
    assert estimate_migration(known, replace(PLANNED, mib_per_second=500), GIB).seconds == 15


@pytest.mark.parametrize(("ends", "rate"), [(("a", "b"), 100), (("a", "c"), 10)])
def test_migrations_between_the_same_nodes_are_preferred_as_history(
    ends: tuple[str, str], rate: int
) -> None:
    known = with_history(
        completed("1", "a", "b"), completed("2", "c", "d", rate=10 * MIB, seconds=200)
    )
    planned = replace(PLANNED, source=ends[0], target=ends[1])
    assert estimate_migration(known, planned, GIB).bytes_per_second == rate * MIB


def test_memory_counts_only_for_live_migration() -> None:
    state = with_vms(cluster("a", "b"), {"a0": "a"}, memory_mib=512)
    assert memory_bytes(state, replace(PLANNED, way=MigrationWay.LIVE)) == 512 * MIB
    assert memory_bytes(state, PLANNED) == 0


def test_missing_image_on_the_target_is_noted() -> None:
    state = with_vms(cluster("a", "b"), {"a0": "a"})
    for holders, notes in ((("a",), ("b must first fetch image tiny:1 (1 B)",)), (("a", "b"), ())):
        record = image(*holders)
        known = replace(state, images=HashTrieMap({record.key: record}))
        assert image_fetch_notes(known, PLANNED) == notes


def test_queue_time_is_excluded_from_the_estimate() -> None:
    waited = completed("1", "a", "b", seconds=800)
    assert (
        estimate_migration(with_history(replace(waited, sent_at_ms=786_000)), PLANNED, GIB).seconds
        == 15
    )
    assert (
        estimate_migration(with_history(waited, completed("2", "a", "b")), PLANNED, GIB).seconds
        == 15
    )
    assert estimate_migration(with_history(waited), PLANNED, 0).seconds == OVERHEAD_SECONDS_MAX


def test_tiny_or_throttled_migrations_are_no_evidence() -> None:
    sent = Progress(bytes_total=192 << 10, bytes_done=192 << 10, bytes_per_second=180_000)
    tiny = replace(completed("1", "a", "b", seconds=20), progress=sent)
    throttled = replace(completed("2", "a", "b", rate=MIB, seconds=1024), mib_per_second=1)
    assert estimate_migration(with_history(tiny, throttled), PLANNED, GIB) == MigrationEstimate()
    known = with_history(tiny, throttled, completed("3", "c", "d"))
    assert estimate_migration(known, PLANNED, GIB) == MigrationEstimate(100 * MIB, 15)


def test_one_slow_migration_does_not_set_the_rate() -> None:
    slow = completed("3", "a", "b", rate=MIB, seconds=1024)
    known = with_history(completed("1", "a", "b"), completed("2", "a", "b"), slow)
    assert estimate_migration(known, PLANNED, GIB).bytes_per_second == 100 * MIB
