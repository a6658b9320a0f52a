"""The records and commands for disks that have gone back in time with their storage.

A *capture* is a replication or a backup. See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

from blixard.model.base import Value


class MarkedDisk(Value, frozen=True):
    """A root disk or a volume, in the place where it has a capture marker.

    `turn` is `DiskLocation.turn`, because a disk that has left a pool and returned has no marker.
    """

    uuid: str
    pool: str = ""
    turn: int = 0


class Captures(Value, frozen=True):
    """The disks whose markers have reached `at_ms`, and advance before each later capture.

    The record applies only to the run permit of `epoch`.
    """

    epoch: int
    at_ms: int = 0
    disks: tuple[MarkedDisk, ...] = ()


class Rollback(Value, frozen=True):
    """The disks of a VM that are older than a replica or a backup.

    :param volumes: the names of the volumes, and '' for the root disk.
    :param data_at_ms: the last capture that all of these disks have seen; 0 if they have seen none.
    :param expected_ms: the marker that the disks would have without the rollback.
    :param backup_at_ms: the time of the newest known backup, or 0.
    """

    volumes: tuple[str, ...]
    data_at_ms: int
    expected_ms: int
    backup_at_ms: int = 0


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


class KeepRolledBackDisks(Value, frozen=True, tag="keep_rolled_back_disks"):
    """Accepts the rolled-back disks as the VM's data, so that they may replace the newer copies."""

    uuid: str
