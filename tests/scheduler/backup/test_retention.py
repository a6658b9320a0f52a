"""Which backups a schedule keeps."""

from __future__ import annotations

import random
from datetime import UTC, datetime, tzinfo
from zoneinfo import ZoneInfo

import pytest

from blixard.model.recovery_point import PointVerdict
from blixard.model.schedule import Retention
from blixard.scheduler.backup.retention import BackupSummary, select_retained

HOUR, DAY = 3_600_000, 86_400_000


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000


def retained(texts: list[str], now: str, zone: tzinfo = UTC, **keep: int) -> dict[str, str]:
    found = select_retained(
        [BackupSummary(text, ms(text)) for text in texts], Retention(**keep), ms(now), zone
    )
    return {key: " ".join(rules) for key, rules in found.items()}


def test_retention_over_a_year_of_nightly_backups() -> None:
    """Backups are pruned after each backup, as a node does."""
    keep, backups = Retention(last=1, daily=3, weekly=2, monthly=3), list[BackupSummary]()
    for at in range(ms("2026-01-01 02:00"), ms("2027-01-08"), DAY):
        backups.append(BackupSummary(f"{datetime.fromtimestamp(at / 1000, UTC):%F}", at))
        found = select_retained(backups, keep, at, UTC)
        backups = [item for item in backups if item.id in found]
    assert found == {
        "2027-01-07": ("last", "daily", "weekly", "monthly"),
        "2027-01-06": ("daily",),
        "2027-01-05": ("daily",),
        "2027-01-03": ("weekly",),  # the Sunday of a week that began in 2026
        "2026-12-31": ("monthly",),
        "2026-11-30": ("monthly",),
    }


def test_yearly_keeps_the_last_backup_of_each_calendar_year() -> None:
    taken = ["2024-12-31 12:00", "2025-01-01 12:00", "2025-12-31 12:00", "2026-06-01 12:00"]
    assert retained(taken, "2026-06-02", yearly=2) == dict.fromkeys(taken[2:], "yearly")


def test_days_follow_the_time_zone() -> None:
    taken = ["2026-06-01 12:00", "2026-06-01 22:30"]
    assert set(retained(taken, "2026-06-02", daily=2)) == {taken[1]}
    assert set(retained(taken, "2026-06-02", ZoneInfo("Europe/Berlin"), daily=2)) == set(taken)


def test_backups_do_not_expire_by_age_alone() -> None:
    taken = ["2026-01-01", "2026-01-02", "2026-03-09"]
    assert set(retained(taken, "2036-01-01", daily=3)) == set(taken)


def test_future_dated_backup_uses_no_retention_slot() -> None:
    assert retained(["2036-01-01", "2026-01-01", "2026-01-02"], "2026-01-02", last=1) == {
        "2036-01-01": "dated in the future",
        "2026-01-02": "last",
    }


def test_a_clock_that_is_behind_removes_nothing() -> None:
    taken = ["2026-01-01", "2026-01-02", "1970-01-02"]
    assert set(retained(taken, "1970-01-02", last=1)) == set(taken)


def test_all_backups_are_kept_without_rules() -> None:
    assert len(retained(["2026-01-01", "2026-01-02"], "2026-02-01")) == 2


def test_the_newest_always_stays_and_a_second_pruning_removes_nothing() -> None:
    rng = random.Random(19)
    for _ in range(200):
        keep = Retention(**{rule: rng.randrange(3) for rule in Retention.__struct_fields__})
        times = rng.sample(range(0, 90 * DAY, HOUR), rng.randrange(1, 30))
        backups = [BackupSummary(str(at), at) for at in times]
        found = select_retained(backups, keep, 90 * DAY, UTC)
        assert str(max(times)) in found
        assert (
            select_retained(
                [backup for backup in backups if backup.id in found], keep, 90 * DAY, UTC
            )
            == found
        )


@pytest.mark.parametrize("keep", [Retention(last=1), Retention(daily=1), Retention(monthly=1)])
@pytest.mark.parametrize("verdict", [PointVerdict.DRILL_FAILED, PointVerdict.SOURCE_DAMAGED])
def test_bad_backups_neither_displace_the_last_good_backup_nor_accumulate(
    keep: Retention, verdict: PointVerdict
) -> None:
    is_drilled = verdict is PointVerdict.DRILL_FAILED
    first = PointVerdict.DRILL_PASSED if is_drilled else PointVerdict.UNCHECKED
    backups = [BackupSummary("good", HOUR, first)]
    for at in range(2 * HOUR, 40 * DAY, 7 * HOUR):
        # Retention runs before a backup's drill.
        new = BackupSummary(str(at), at, PointVerdict.UNCHECKED if is_drilled else verdict)
        kept = select_retained([*backups, new], keep, at, UTC, awaits_drill=is_drilled)
        assert kept.keys() == {"good", new.id}
        backups = [backups[0], new._replace(verdict=verdict)]


def test_a_single_drill_does_not_keep_a_backup_forever() -> None:
    backups = [BackupSummary("drilled", 1, PointVerdict.DRILL_PASSED), BackupSummary("new", 2)]
    assert select_retained(backups, Retention(last=1), 2, UTC).keys() == {"new"}
