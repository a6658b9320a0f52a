"""Orders the copies of a VM's data without relying on clocks. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate

from blixard.model.base import Value


class DataVersion(Value, frozen=True, order=True):
    """The position in a cluster's history at which data was captured.

    The versions of different clusters cannot be compared.
    """

    incarnation: int = 0
    log_index: int = 0


UNVERSIONED = DataVersion()
"""Stands for data from before level 22, which is older than all data with a version."""


class HistoryGap(Value, frozen=True):
    """The log entries that a recovery has dropped: all between `after` and a new incarnation."""

    after: DataVersion
    next_incarnation: int

    def contains(self, version: DataVersion) -> bool:
        """Return whether the entry of this version is among the dropped entries."""
        return self.after < version and version.incarnation < self.next_incarnation


DatedVersion = tuple[DataVersion, int]
"""A version and a Unix time in milliseconds. The time orders only copies with equal versions."""


def version_after(previous: DataVersion, current: DataVersion) -> DataVersion:
    """Return the version for the copy that follows `previous`, at the log position `current`.

    The log position alone goes backwards if the log is rolled back without a new incarnation.
    """
    return max(current, DataVersion(previous.incarnation, previous.log_index + 1))


def consistent_times(copies: Iterable[DatedVersion]) -> dict[DatedVersion, int]:
    """Return the time of each copy of one VM, lowered to that of any higher version.

    With these times, the copies keep their order when they are sorted among data that has only a
    time, such as replicas or the backups of another cluster.
    """
    newest_first = sorted(copies, reverse=True)
    times = accumulate((at_ms for _, at_ms in newest_first), min)
    return dict(zip(newest_first, times, strict=True))
