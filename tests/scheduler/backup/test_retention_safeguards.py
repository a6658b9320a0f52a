"""Bad and damaged backups do not make retention delete a backup that a restore would need."""

from __future__ import annotations

from datetime import UTC

from blixard.model.recovery_point import PointVerdict
from blixard.model.schedule import Retention
from blixard.scheduler.backup.retention import BackupSummary, select_retained

GOOD, DAMAGED = PointVerdict.UNCHECKED, PointVerdict.DAMAGED
PASSED, FAILED = PointVerdict.DRILL_PASSED, PointVerdict.DRILL_FAILED


def kept(*verdicts: PointVerdict, awaits_drill: bool = False, **keep: int) -> set[int]:
    """Return the numbers of the kept backups. The oldest is 1, and the default rule is last=1."""
    backups = [BackupSummary(str(n), n * 1000, verdict) for n, verdict in enumerate(verdicts, 1)]
    rules = Retention(**keep or {"last": 1})
    return set(map(int, select_retained(backups, rules, 60_000, UTC, awaits_drill=awaits_drill)))


def test_drilled_backup_stays_while_a_newer_backup_is_bad() -> None:
    assert kept(PASSED, FAILED, GOOD) == {1, 3}
    assert kept(FAILED, PASSED, GOOD) == {3}


def test_last_good_backup_stays_until_a_newer_backup_has_had_its_drill() -> None:
    assert kept(GOOD, GOOD, FAILED, GOOD, awaits_drill=True) == {2, 4}
    assert kept(GOOD, GOOD, FAILED, GOOD) == {4}
    assert kept(FAILED, FAILED, GOOD, awaits_drill=True) == {3}


def test_damaged_backup_stays_if_it_is_newer_than_a_kept_backup() -> None:
    assert kept(GOOD, DAMAGED, GOOD, DAMAGED, GOOD, DAMAGED, last=2) == {3, 4, 5, 6}


def test_damaged_backups_stay_if_no_backup_is_intact() -> None:
    assert kept(DAMAGED, DAMAGED) == {1, 2}
