"""Decides which of a VM's backups a schedule keeps. Pure.

A rule such as "keep 7 daily backups" covers the 7 latest days that have a backup, and not the 7
days before today. The same holds for the longer periods. Old backups are therefore kept even if no
backup was taken for a long time, or if a clock runs ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from datetime import date, datetime, tzinfo
from typing import NamedTuple

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.data_version import UNVERSIONED, DataVersion, DatedVersion
from blixard.model.recovery_point import PointKind, PointVerdict, RecoveryPoint, rank_points
from blixard.model.schedule import Retention

LAST_GOOD, LAST_DRILLED, DAMAGED = "last good", "last passed drill", "damaged"
"""The rules that keep a backup in addition to the configured rules."""
LIVE_RESTORE = "live restore"
"""Keeps a backup on which a VM is running."""

_BEFORE_ALL: DatedVersion = (UNVERSIONED, 0)
_PERIODS: Mapping[str, Callable[[date], Hashable]] = {
    "daily": lambda day: day,
    "weekly": lambda day: day.isocalendar()[:2],
    "monthly": lambda day: (day.year, day.month),
    "yearly": lambda day: day.year,
}


class BackupSummary(NamedTuple):
    """The facts about a backup that retention needs."""

    id: str
    at_ms: int
    verdict: PointVerdict = PointVerdict.UNCHECKED
    version: DataVersion = UNVERSIONED

    @property
    def dated_version(self) -> DatedVersion:
        """The sort key among the backups of one VM."""
        return self.version, self.at_ms

    @property
    def is_intact(self) -> bool:
        """Whether the store is believed to have all of the backup's data."""
        return self.verdict is not PointVerdict.DAMAGED


def select_retained(
    backups: Iterable[BackupSummary],
    keep: Retention,
    now_ms: int,
    zone: tzinfo,
    *,
    awaits_drill: bool = False,
) -> dict[str, tuple[str, ...]]:
    """Return the IDs of one VM's backups to keep, each with the rules that keep it.

    The newest intact backup is always kept, and each period keeps its best backup. A backup that is
    damaged or dated in the future does not count towards any rule. Other bad backups count, so that
    they cannot fill the store.

    :param awaits_drill: whether the VM's new backups are in doubt until a drill has passed.
    """
    newest_first = sorted(
        backups, key=lambda backup: (backup.dated_version, backup.id), reverse=True
    )
    if keep == Retention():
        return {backup.id: ("all are kept",) for backup in newest_first}
    future = [backup for backup in newest_first if backup.at_ms > now_ms + CLOCKS_DIFFER_MS]
    past = [backup for backup in newest_first if backup.at_ms <= now_ms + CLOCKS_DIFFER_MS]
    intact = [backup for backup in past if backup.is_intact]
    retained: dict[str, tuple[str, ...]] = {
        backup.id: ("dated in the future",) for backup in future
    }
    retained |= {backup.id: ("last",) for backup in intact[: keep.last]}
    points = rank_points(
        RecoveryPoint(
            PointKind.BACKUP, id_, at_ms=at_ms, reachable=True, verdict=verdict, version=version
        )
        for id_, at_ms, verdict, version in intact
    )
    for rule, period_of in _PERIODS.items():
        best: dict[Hashable, RecoveryPoint] = {}
        for point in points:
            day = datetime.fromtimestamp(point.at_ms // 1000, zone).date()
            best.setdefault(period_of(day), point)
        count = getattr(keep, rule) or 0
        for point in sorted(best.values(), key=lambda point: -point.at_ms)[:count]:
            retained[point.id] = (*retained.get(point.id, ()), rule)
    if intact:
        retained.setdefault(intact[0].id, ("newest",))
        # The versions are wrong instead of the dates if the log was rolled back unnoticed.
        retained.setdefault(max(intact, key=lambda backup: backup.at_ms).id, ("latest date",))
    # A damaged backup may be partly recoverable, so keep it if it is newer than the oldest intact
    # backup that is kept.
    oldest = min(
        (backup.dated_version for backup in intact if backup.id in retained), default=_BEFORE_ALL
    )
    return (
        _safeguards(points, awaits_drill=awaits_drill)
        | retained
        | {
            backup.id: (DAMAGED,)
            for backup in past
            if not backup.is_intact and backup.dated_version > oldest
        }
    )


def _safeguards(
    ranked: Sequence[RecoveryPoint], *, awaits_drill: bool
) -> dict[str, tuple[str, ...]]:
    """Return the good backups that newer backups must not displace."""
    kept: dict[str, tuple[str, ...]] = {}
    if ranked and ranked[0].is_usable:
        kept[ranked[0].id] = (LAST_GOOD,)
    drilled = next((point for point in ranked if point.verdict is PointVerdict.DRILL_PASSED), None)
    newest_bad = max(
        (point.dated_version for point in ranked if not point.is_usable), default=_BEFORE_ALL
    )
    if drilled is not None and (awaits_drill or newest_bad > drilled.dated_version):
        kept[drilled.id] = (LAST_DRILLED,)
    elif awaits_drill:
        # Retention runs before a new backup's drill, while that backup still counts as good.
        earlier = (
            point for point in ranked if point.is_usable and point.dated_version < newest_bad
        )
        if (fallback := next(earlier, None)) is not None:
            kept[fallback.id] = (LAST_GOOD,)
    return kept
