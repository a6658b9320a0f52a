"""Types for the verification of a promoted replica, which continues after the guest has started."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.replicated.disk_damage import DiskDamageRecord


class VerificationState(StrEnum):
    """The state of the verification after a failover."""

    RUNNING = "running"
    PASSED = "passed"
    DAMAGED = "damaged"
    INCOMPLETE = "incomplete"  # a part of the data could not be compared with its checksums
    CANCELLED = "cancelled"  # replication was turned off, which also accepts any damage


class Verification(Value, frozen=True):
    """The public view of the verification after a VM's last failover."""

    state: VerificationState = VerificationState.RUNNING
    verified_bytes: int = 0
    total_bytes: int = 0
    message: str = ""


class VerificationRecord(Value, frozen=True):
    """The progress and the findings of a verification.

    :param total_bytes: the approximate amount of data to read.
    :param position: the number of the disk, and the offset, at which the verification continues.
    :param damage: the disks with corrupt data.
    :param omission: why a part of the data could not be verified.
    :param error: why the verification makes no progress. The VM's node keeps trying.
    """

    state: VerificationState = VerificationState.RUNNING
    total_bytes: int = 0
    verified_bytes: int = 0
    position: tuple[int, int] = (0, 0)
    damage: tuple[DiskDamageRecord, ...] = ()
    omission: str = ""
    error: str = ""


class ReportVerification(Value, frozen=True, tag="report_verification"):
    """Replaces the `previous` record of a verification. Proposed by the VM's node.

    `epoch` is the epoch of that node's run permit (its exclusive right to run the VM).
    """

    uuid: str
    epoch: int
    previous: VerificationRecord
    verification: VerificationRecord
