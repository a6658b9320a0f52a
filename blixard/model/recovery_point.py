"""Defines a VM's recovery points, and ranks them. Pure.

A recovery point is a copy of a VM's data from which the VM can run. Remedies, restores, retention
and the guards of deletions all use `rank_points`, so that they agree on which copy is the best.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.data_version import UNVERSIONED, DataVersion, DatedVersion, consistent_times

SEARCH_SECONDS = 5
"""How long a list of recovery points waits for the backup stores by default."""
SEARCH_SECONDS_MAX = 3600


class PointKind(StrEnum):
    """The kind of a recovery point. A VM recovers faster from an earlier kind."""

    DISKS = "disks"
    REPLICA = "replica"
    OLD_DISK = "old_disk"
    BACKUP = "backup"
    OFFSITE_BACKUP = "offsite_backup"


class PointVerdict(StrEnum):
    """What is known about the data of a recovery point."""

    UNCHECKED = "unchecked"
    VERIFIED = "verified"
    DRILL_PASSED = "drill_passed"
    SOURCE_UNVERIFIED = "source_unverified"
    DRILL_FAILED = "drill_failed"
    SOURCE_DAMAGED = "source_damaged"
    DAMAGED = "damaged"

    @property
    def is_good(self) -> bool:
        """Whether there is no reason to distrust the data."""
        return self in {PointVerdict.UNCHECKED, PointVerdict.VERIFIED, PointVerdict.DRILL_PASSED}

    @property
    def phrase(self) -> str:
        """The verdict as the predicate of a sentence about a recovery point."""
        return _PHRASES[self]


_PHRASES = {
    PointVerdict.UNCHECKED: "has not been checked",
    PointVerdict.VERIFIED: "was verified",
    PointVerdict.DRILL_PASSED: "passed its restore drill",
    PointVerdict.SOURCE_UNVERIFIED: "was taken before the disks were verified after a failover",
    PointVerdict.DRILL_FAILED: "failed its restore drill",
    PointVerdict.SOURCE_DAMAGED: "was taken from a damaged disk",
    PointVerdict.DAMAGED: "is damaged",
}
_BACKUP_KINDS = {PointKind.BACKUP, PointKind.OFFSITE_BACKUP}
_KIND_ORDER = {kind: position for position, kind in enumerate(PointKind)}


class RecoveryPoint(Value, frozen=True):
    """A copy of a VM's data as it was at `at_ms`.

    `id` is the ID of an old disk or a backup. `node` has the files, or has read the backup from
    `store`. `message` says why the point is unreachable, or gives the details of a bad verdict.
    """

    kind: PointKind = PointKind.DISKS
    id: str = ""
    node: str = ""
    store: str = ""
    at_ms: int = 0
    reachable: bool = False
    verdict: PointVerdict = PointVerdict.UNCHECKED
    message: str = ""
    version: DataVersion | UnsetType = UNSET

    @property
    def dated_version(self) -> DatedVersion:
        """The sort key among the backups of one VM."""
        return self.version or UNVERSIONED, self.at_ms

    @property
    def is_usable(self) -> bool:
        """Whether the point is reachable and good."""
        return self.reachable and self.verdict.is_good


def rank_points(points: Iterable[RecoveryPoint]) -> list[RecoveryPoint]:
    """Return the recovery points of one VM, best first.

    Good points precede bad points, reachable points precede unreachable points, and newer data
    precedes older data. A passed check does not outrank newer data, because most points are never
    checked. The VM's usable disks come first whatever the clocks of other nodes have recorded.
    Among backups, the version tells which data is newer.
    """
    by_location = sorted(points, key=lambda point: (point.store, point.node))
    times = consistent_times(
        point.dated_version for point in by_location if point.kind in _BACKUP_KINDS
    )

    def merit(point: RecoveryPoint) -> tuple[object, ...]:
        is_backup = point.kind in _BACKUP_KINDS
        return (
            point.verdict.is_good,
            point.reachable,
            point.verdict is not PointVerdict.DAMAGED,
            point.kind is PointKind.DISKS and point.is_usable,
            times[point.dated_version] if is_backup else point.at_ms,
            not is_backup,
            point.dated_version,
            -_KIND_ORDER[point.kind],
            point.id,
        )

    return sorted(by_location, key=merit, reverse=True)


def best_point(points: Iterable[RecoveryPoint]) -> RecoveryPoint | None:
    """Return the best point that is reachable and good, or None."""
    return next((point for point in rank_points(points) if point.is_usable), None)


def endangered_point(
    points: Iterable[RecoveryPoint], is_deleted: Callable[[RecoveryPoint], bool]
) -> RecoveryPoint | None:
    """Return the best reachable point if a deletion would remove it.

    Such a deletion needs the caller's confirmation. While the VM's own disks are usable, deleting
    any other point returns None. An equal point is no substitute, because a concurrent deletion
    could remove that point for the same reason.
    """
    best = next((point for point in rank_points(points) if point.reachable), None)
    return best if best is not None and is_deleted(best) else None


def describe_point(point: RecoveryPoint) -> str:
    """Return the point's name and time for a message."""
    name = {
        PointKind.DISKS: f"the disks on node {point.node}",
        PointKind.REPLICA: f"the replica on node {point.node}",
        PointKind.OLD_DISK: f"old disk {point.id} on node {point.node}",
        PointKind.BACKUP: f"backup {point.id} in store {point.store}",
        PointKind.OFFSITE_BACKUP: f"backup {point.id} in bucket {point.store}",
    }[point.kind]
    return f"{name} ({datetime.fromtimestamp(point.at_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC)"
