"""Decides which of a VM's backups a schedule keeps. Pure.

A rule such as "keep 7 daily backups" covers the 7 latest days that have a backup, and not the 7
days before today. The same holds for weeks and months. Old backups are therefore kept even if no
backup was taken for a long time, or if a clock runs ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from datetime import date, datetime, tzinfo
from typing import NamedTuple

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.schedule import Retention

_PERIODS: Mapping[str, Callable[[date], Hashable]] = {
    "daily": lambda day: day,
    "weekly": lambda day: day.isocalendar()[:2],
    "monthly": lambda day: (day.year, day.month),
}


class BackupSummary(NamedTuple):
    """The facts about a backup that retention needs. `is_intact` means no known damage."""

    id: str
    at_ms: int
    is_intact: bool = True


def select_retained(
    backups: Iterable[BackupSummary], keep: Retention, now_ms: int, zone: tzinfo
) -> dict[str, tuple[str, ...]]:
    """Return the IDs of one VM's backups to keep, each with the rules that keep it.

    Every rule keeps the newest intact backup. A backup that is damaged or dated in the future does
    not count towards any rule.
    """
    newest_first = sorted(backups, key=lambda backup: (backup.at_ms, backup.id), reverse=True)
    if keep == Retention():
        return {backup.id: ("all are kept",) for backup in newest_first}
    future = [backup for backup in newest_first if backup.at_ms > now_ms + CLOCKS_DIFFER_MS]
    past = newest_first[len(future) :]
    intact = [backup for backup in past if backup.is_intact]
    retained: dict[str, tuple[str, ...]] = {
        backup.id: ("dated in the future",) for backup in future
    }
    retained |= {backup.id: ("last",) for backup in intact[: keep.last]}
    for rule, period_of in _PERIODS.items():
        newest: dict[Hashable, BackupSummary] = {}
        for backup in intact:
            day = datetime.fromtimestamp(backup.at_ms // 1000, zone).date()
            newest.setdefault(period_of(day), backup)
        for backup in list(newest.values())[: getattr(keep, rule)]:
            retained[backup.id] = (*retained.get(backup.id, ()), rule)
    # A damaged backup may be partly recoverable, so keep it if it is newer than the oldest intact
    # backup that is kept.
    oldest_ms = min((backup.at_ms for backup in intact if backup.id in retained), default=0)
    return retained | {
        backup.id: ("damaged",)
        for backup in past
        if not backup.is_intact and backup.at_ms > oldest_ms
    }
