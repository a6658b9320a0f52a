"""The records and commands for disks that have gone back in time with their storage.

A *capture* is a replication or a backup. See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

Ages = dict[str, int]
"""The age of each disk in a copy, by the UUID of the VM or the volume. Others are unknown."""


class Marker(NamedTuple):
    """The content of a capture marker.

    :param age_ms: identifies the disk's data, and is higher for newer data. It is close to the
        time at which a node last marked a change, in Unix milliseconds.
    :param stop: identifies the stop of the guest whose last writes the age covers, or ''.
    """

    age_ms: int
    stop: str = ""


class CopyAges(NamedTuple):
    """The time of a replica or a backup, and the ages of its disks."""

    at_ms: int
    ages: Ages | UnsetType

    def age_of(self, uuid: str) -> int:
        """Return a disk's age, or 0. A copy without ages has marked all disks with its time."""
        return self.at_ms if self.ages is UNSET else self.ages.get(uuid, 0)


class MarkedDisk(Value, frozen=True):
    """A root disk or a volume, in the place where it has a capture marker.

    `turn` is `DiskLocation.turn`, because a disk that has left a pool and returned has no marker.
    """

    uuid: str
    pool: str = ""
    turn: int = 0


class Captures(Value, frozen=True):
    """The disks whose markers can be compared with their copies, under the run permit of `epoch`.

    :param at_ms: the time of the newest backup. Without `ages`, that of any capture.
    :param ages: the highest ages in the VM's backups; always UNSET before level 24.
    """

    epoch: int
    at_ms: int = 0
    disks: tuple[MarkedDisk, ...] = ()
    ages: Ages | UnsetType = UNSET


class Rollback(Value, frozen=True):
    """The disks of a VM that are older than a replica or a backup.

    :param volumes: the names of the volumes, and '' for the root disk.
    :param data_at_ms: the lowest age of these disks. Version 0.19.0 wrote 0 for a missing marker.
    :param expected_ms: the highest age in their copies.
    :param backup_at_ms: the time of the newest known backup, or 0.
    :param ages: the age in each disk's newest copy, by volume name; always UNSET before level 24.
    """

    volumes: tuple[str, ...]
    data_at_ms: int
    expected_ms: int
    backup_at_ms: int = 0
    ages: dict[str, int] | UnsetType = UNSET

    def age_of_copy(self, volume: str) -> int:
        """Return the age that a disk must have for its rollback to end."""
        return (self.ages or {}).get(volume, self.expected_ms)


class RecordCaptures(Value, frozen=True, tag="record_captures"):
    """Records markers that the VM's node has written durably."""

    uuid: str
    captures: Captures


class ReportRollback(Value, frozen=True, tag="report_rollback"):
    """Reports rolled-back disks of a VM at `revision`. None reports that the newer disks are back.

    `disks` are the places of the VM's disks in which the node has read the markers.
    """

    uuid: str
    revision: int
    disks: tuple[MarkedDisk, ...]
    rollback: Rollback | None


class ReportUnknownAges(Value, frozen=True, tag="report_unknown_ages"):
    """Reports marked disks that exist without a marker, so that they overwrite no replica.

    `unknown` has their UUIDs. `revision` and `disks` are as in `ReportRollback`.
    """

    uuid: str
    revision: int
    disks: tuple[MarkedDisk, ...]
    unknown: tuple[str, ...]


class KeepRolledBackDisks(Value, frozen=True, tag="keep_rolled_back_disks"):
    """Accepts the rolled-back disks as the VM's data, so that they may replace the newer copies."""

    uuid: str
