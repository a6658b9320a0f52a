"""Types for replication. A replica ("standby") is a VM's disks at a checkpoint, on another node.

A checkpoint is a point in time of the disks. Field names also call a replica a "copy", and
replication "protection". A run permit is the exclusive right of one node to run a VM, and its epoch
increases each time the permit moves to another node.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.verification import Verification

COPIES_MAX = 3
EVERY_SECONDS = 60
EVERY_SECONDS_MAX = 86_400
SLACK_SECONDS = 30
"""A replica is late if its lag exceeds two replication intervals plus this many seconds."""
FULL = "its disk is full"
"""Prefix of a replica's error if the replica node lacks disk space."""
DAMAGED = "the copy is damaged"
"""Prefix of a replica's error if it failed verification. Version 0.10.0 uses the same text."""


class ReplicaFault(StrEnum):
    """The kind of a replica's error."""

    DAMAGED = "damaged"
    FULL = "full"
    OTHER = "other"


def legacy_fault(error: str) -> ReplicaFault:
    """Return the kind of an error from before level 22, which has only its prefix."""
    if error.startswith(DAMAGED):
        return ReplicaFault.DAMAGED
    return ReplicaFault.FULL if error.startswith(FULL) else ReplicaFault.OTHER


class Protect(Value, frozen=True):
    """A VM's replication settings: the number of replicas, and the interval (0 means 60 s)."""

    copies: int = 0
    every_seconds: int = 0

    @property
    def late_after_seconds(self) -> int:
        """The replication lag above which a replica is late."""
        return 2 * self.every_seconds + SLACK_SECONDS

    def complete(self) -> Protect:
        """Return the canonical form of the settings, with defaults filled in."""
        every = self.every_seconds or EVERY_SECONDS
        return Protect(copies=self.copies, every_seconds=every) if self.copies else Protect()


class Standby(Value, frozen=True):
    """The public view of one replica. `taken_at_ms` is 0 until the replica is complete.

    `age_seconds` is the replication lag; 0 if the guest has not run since the checkpoint.
    `late` means that the replica is incomplete, its node is unreachable, or the lag far exceeds the
    interval. `message` describes the problem. `damaged` means that the replica failed verification,
    and cannot be used until it is rebuilt.
    """

    node: str = ""
    taken_at_ms: int = 0
    age_seconds: int = 0
    size_bytes: int = 0
    late: bool = False
    message: str = ""
    damaged: bool = False


class Protection(Value, frozen=True):
    """A VM's replication status.

    `taken_at_ms` and `age_seconds` describe the newest complete replica. `late` means that fewer
    replicas are up to date than requested. `verification` is None unless the VM's last failover
    left data to be verified after the start.
    """

    copies: tuple[Standby, ...] = ()
    taken_at_ms: int = 0
    age_seconds: int = 0
    late: bool = False
    message: str = ""
    verification: Verification | None = None


class StandbyRecord(Value, frozen=True):
    """A VM's replica on one node, as last reported by the VM's own node.

    The node that holds the replica may already have a newer checkpoint than this record lists, but
    never an older checkpoint. `checkpoint` is '' until the replica is complete; until then
    `size_bytes` is the expected size.

    :param taken_at_ms: the time of the checkpoint, or a later time at which the VM's node found the
        disks unchanged.
    :param epoch: the epoch of the run permit under which the checkpoint was taken.
    :param volumes: the sorted UUIDs of the volumes in the replica.
    :param at_rest: '' if the guest was running at the checkpoint. Otherwise a copy of
        `VmRecord.rest`, a token that changes when the VM starts or is modified. While `at_rest`
        equals the VM's current token, the replica is up to date.
    :param error: why the last update failed, or what went wrong with its file system freeze.
    :param remaining_bytes: the data that a long transfer in progress has yet to process.
    :param full_read_reason: why a failover would read the whole replica before the start. Both
        fields are always UNSET before level 19.
    :param pool: the local pool that holds the replica; UNSET for the data directory.
    :param fault: the kind of `error`; always UNSET before level 22. Read `known_fault`.
    :param ages: the UUID and the age of each disk at the checkpoint; always UNSET before level 24.
    """

    node: str
    checkpoint: str = ""
    taken_at_ms: int = 0
    epoch: int = 0
    size_bytes: int = 0
    volumes: tuple[str, ...] = ()
    at_rest: str = ""
    error: str = ""
    remaining_bytes: int | UnsetType = UNSET
    full_read_reason: str | UnsetType = UNSET
    pool: str | UnsetType = UNSET
    fault: ReplicaFault | UnsetType = UNSET
    ages: tuple[tuple[str, int], ...] | UnsetType = UNSET

    @property
    def known_fault(self) -> ReplicaFault:
        """The kind of `error`, also for a record that an older version has written."""
        return self.fault or legacy_fault(self.error)

    @property
    def is_whole(self) -> bool:
        """Whether the replica is complete, so that the VM could fail over to it."""
        return bool(self.checkpoint)

    @property
    def is_damaged(self) -> bool:
        """Whether the replica failed verification and has not been rebuilt."""
        return not self.is_whole and self.known_fault is ReplicaFault.DAMAGED


class ReportStandbys(Value, frozen=True, tag="report_standbys"):
    """Reports all replicas of a VM. Proposed by the VM's node under the run permit of `epoch`.

    A node whose replica is not listed in `standbys` deletes that replica.
    """

    uuid: str
    epoch: int
    standbys: tuple[StandbyRecord, ...]


class ReplicaAdvance(Value, frozen=True):
    """A newer checkpoint of the replica on `node`, which the state lists at `old_checkpoint`.

    If the disks are unchanged, the checkpoint is the same, and only its time is newer.
    """

    uuid: str
    epoch: int
    node: str
    old_checkpoint: str
    checkpoint: str
    taken_at_ms: int
    size_bytes: int
    ages: tuple[tuple[str, int], ...] | UnsetType = UNSET

    def applied_to(self, replica: StandbyRecord) -> StandbyRecord:
        """Return the replica's record at the newer checkpoint."""
        return replace(
            replica,
            checkpoint=self.checkpoint,
            taken_at_ms=self.taken_at_ms,
            size_bytes=self.size_bytes,
            ages=self.ages,
        )


class AdvanceReplicas(Value, frozen=True, tag="advance_replicas"):
    """Reports newer checkpoints of complete replicas. Proposed by the node of their VMs."""

    advances: tuple[ReplicaAdvance, ...]


class LoseStandby(Value, frozen=True, tag="lose_standby"):
    """Reports that a node lacks the replica at `checkpoint`, although the state lists it.

    :param older: the earlier checkpoint that the node has instead; always UNSET before level 24.
    """

    uuid: str
    node: str
    checkpoint: str
    error: str
    fault: ReplicaFault | UnsetType = UNSET
    older: StandbyRecord | UnsetType = UNSET
