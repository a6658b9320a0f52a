"""The ranking of recovery points, and the deletions that it guards."""

from __future__ import annotations

from itertools import permutations

import pytest
from msgspec.structs import replace

from blixard.model.recovery_point import (
    PointKind,
    PointVerdict,
    RecoveryPoint,
    best_point,
    endangered_point,
    rank_points,
)

DISKS = RecoveryPoint(kind=PointKind.DISKS, node="n1", at_ms=90, reachable=True)
BACKUP = RecoveryPoint(kind=PointKind.BACKUP, id="b", store="nas", at_ms=50, reachable=True)
OFFSITE = replace(BACKUP, kind=PointKind.OFFSITE_BACKUP, store="bucket")
DRILLED = replace(BACKUP, id="a", at_ms=10, verdict=PointVerdict.DRILL_PASSED)
FAILED = replace(BACKUP, id="c", at_ms=70, verdict=PointVerdict.DRILL_FAILED)
UNREACHABLE = replace(DISKS, reachable=False)
DAMAGED = replace(DISKS, verdict=PointVerdict.DAMAGED)


def test_ranking_does_not_depend_on_the_order_of_its_input() -> None:
    ranked = [BACKUP, OFFSITE, DRILLED, UNREACHABLE, FAILED, DAMAGED]
    assert all(rank_points(points) == ranked for points in permutations(ranked))


def test_usable_disks_outrank_a_backup_from_a_clock_that_runs_ahead() -> None:
    assert best_point([replace(BACKUP, at_ms=1000), DISKS]) == DISKS


def test_bad_or_unreachable_point_is_never_the_best() -> None:
    assert best_point([UNREACHABLE, FAILED, DAMAGED]) is None


@pytest.mark.parametrize(
    ("remaining", "deleted", "expected"),
    [
        ([DISKS], [BACKUP], None),
        ([UNREACHABLE], [BACKUP], BACKUP),
        ([UNREACHABLE], [FAILED], FAILED),
        ([UNREACHABLE, OFFSITE], [BACKUP], BACKUP),
        ([UNREACHABLE, BACKUP], [OFFSITE], None),
        ([UNREACHABLE, BACKUP], [DRILLED, FAILED], None),
        ([UNREACHABLE, DRILLED], [BACKUP, OFFSITE], BACKUP),
        ([DAMAGED, FAILED], [BACKUP], BACKUP),
    ],
)
def test_deletion_endangers_only_the_best_reachable_point(
    remaining: list[RecoveryPoint], deleted: list[RecoveryPoint], expected: RecoveryPoint | None
) -> None:
    assert endangered_point([*remaining, *deleted], deleted.__contains__) == expected


def test_damaged_disks_do_not_outrank_newer_damaged_data() -> None:
    disks = RecoveryPoint(PointKind.DISKS, at_ms=1, reachable=True, verdict=PointVerdict.DAMAGED)
    newer = replace(disks, kind=PointKind.OLD_DISK, at_ms=2)
    assert rank_points([disks, newer]) == [newer, disks]


def test_deletion_endangers_nothing_without_a_reachable_point() -> None:
    assert endangered_point([RecoveryPoint(id="a")], lambda point: point.id == "a") is None
