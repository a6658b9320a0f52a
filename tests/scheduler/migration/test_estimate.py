"""What a dry run says of a move: how much, how fast, how long."""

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
from tests.scheduler.placement.test_placement import cluster, having, image
from tests.support.migration.operations import migration_record

GIB = 1 << 30


def done(name: str, *ends: str, rate: int = 100 * MIB, seconds: int = 15) -> OperationRecord:
    """A move of a GiB."""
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


def knowing(*old: OperationRecord) -> ClusterState:
    return replace(cluster(), operations=HashTrieMap({one.id: one for one in old}))


PLANNED = migration_record("", "u-a0", source="a", target="b")


def test_nobody_knows_before_the_first_move() -> None:
    failed = replace(done("1", "a", "b"), state=OperationState.FAILED)
    assert estimate_migration(knowing(failed), PLANNED, GIB) == MigrationEstimate()
    limited = replace(PLANNED, mib_per_second=64)
    assert estimate_migration(knowing(), limited, GIB) == MigrationEstimate(64 * MIB, 16)


def test_the_time_is_that_of_the_bytes_and_of_what_is_beside_them() -> None:
    """10.24 s of the 15 went into the GiB."""
    known = knowing(done("1", "b", "a"))
    assert estimate_migration(known, PLANNED, GIB) == MigrationEstimate(100 * MIB, 15)
    assert estimate_migration(known, PLANNED, 0).seconds == 5
    assert estimate_migration(known, replace(PLANNED, mib_per_second=50), GIB) == MigrationEstimate(
        50 * MIB, 26
    )
    assert estimate_migration(known, replace(PLANNED, mib_per_second=500), GIB).seconds == 15


@pytest.mark.parametrize(("ends", "rate"), [(("a", "b"), 100), (("a", "c"), 10)])
def test_moves_between_the_same_nodes_tell_most(ends: tuple[str, str], rate: int) -> None:
    known = knowing(done("1", "a", "b"), done("2", "c", "d", rate=10 * MIB, seconds=200))
    planned = replace(PLANNED, source=ends[0], target=ends[1])
    assert estimate_migration(known, planned, GIB).bytes_per_second == rate * MIB


def test_memory_goes_along_where_the_guest_runs_on() -> None:
    one = having(cluster("a", "b"), {"a0": "a"}, memory_mib=512)
    assert memory_bytes(one, replace(PLANNED, way=MigrationWay.LIVE)) == 512 * MIB
    assert memory_bytes(one, PLANNED) == 0


def test_an_image_that_the_target_lacks_is_said() -> None:
    one = having(cluster("a", "b"), {"a0": "a"})
    for holders, said in ((("a",), ("b fetches the image tiny:1 first (1 B)",)), (("a", "b"), ())):
        held = image(*holders)
        known = replace(one, images=HashTrieMap({held.key: held}))
        assert image_fetch_notes(known, PLANNED) == said


def test_the_time_that_a_migration_waited_is_no_cost_of_the_next() -> None:
    waited = done("1", "a", "b", seconds=800)
    assert (
        estimate_migration(knowing(replace(waited, sent_at_ms=786_000)), PLANNED, GIB).seconds == 15
    )
    assert estimate_migration(knowing(waited, done("2", "a", "b")), PLANNED, GIB).seconds == 15
    assert estimate_migration(knowing(waited), PLANNED, 0).seconds == OVERHEAD_SECONDS_MAX
