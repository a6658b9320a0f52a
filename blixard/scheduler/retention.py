"""Which of a VM's backups a schedule keeps. Pure.

Days, weeks and months are counted among those that have a backup, never back from today. So
neither a time without backups nor a clock that runs ahead takes the old ones away.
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


class Dated(NamedTuple):
    """What counts of a backup. `whole`: nothing is known against it."""

    id: str
    at_ms: int
    whole: bool = True


def kept(
    backups: Iterable[Dated], keep: Retention, now_ms: int, zone: tzinfo
) -> dict[str, tuple[str, ...]]:
    """The backups of one VM that stay, by id, each with the rules that keep it.

    Every rule keeps the newest whole one. One that is damaged, or dated in the future, takes the
    place of no other.
    """
    newest_first = sorted(backups, key=lambda one: (one.at_ms, one.id), reverse=True)
    if keep == Retention():
        return {one.id: ("all are kept",) for one in newest_first}
    future = [one for one in newest_first if one.at_ms > now_ms + CLOCKS_DIFFER_MS]
    past = newest_first[len(future) :]
    whole = [one for one in past if one.whole]
    found: dict[str, tuple[str, ...]] = {one.id: ("dated in the future",) for one in future}
    found |= {one.id: ("last",) for one in whole[: keep.last]}
    for rule, period_of in _PERIODS.items():
        newest: dict[Hashable, Dated] = {}
        for one in whole:
            day = datetime.fromtimestamp(one.at_ms // 1000, zone).date()
            newest.setdefault(period_of(day), one)
        for one in list(newest.values())[: getattr(keep, rule)]:
            found[one.id] = (*found.get(one.id, ()), rule)
    # What can be saved of a damaged one may be worth having, as long as it would have stayed.
    oldest_ms = min((one.at_ms for one in whole if one.id in found), default=0)
    return found | {one.id: ("damaged",) for one in past if not one.whole and one.at_ms > oldest_ms}
