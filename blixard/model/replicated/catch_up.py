"""The records and commands by which a restored state catches up with the data.

A description is *first-hand* if the node that it assigns the data to has found it with that data.
Any other description, such as that of a replica, only tells what its writer had seen in the log.
See docs/design/recovery.md#catch-up.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.replicated.descriptions import DataRef, Description, SharedRecords
from blixard.model.standby import StandbyRecord


class RecordOrigin(Value, frozen=True):
    """Where the record of a VM, a volume or an old disk came from after the latest recovery.

    :param version: the record accounts for all descriptions up to this version.
    :param node: the record's node at that time.
    :param power_generation: the VM's value at that time, which reveals later power requests.
    :param is_confirmed: whether `node` has found the data.
    :param change: what the catch-up has changed; '' for a record from the restored state.
    :param requests: the settings that callers have changed since the recovery, or "deletion".
    :param dropped_requests: the requests that the catch-up has undone, until they are repeated.
    :param is_removed: whether `node` has removed the VM's description, which a loss would leave.
    """

    version: DataVersion = UNVERSIONED
    node: str = ""
    power_generation: int = 0
    is_confirmed: bool = False
    change: str = ""
    requests: tuple[str, ...] = ()
    dropped_requests: tuple[str, ...] = ()
    is_removed: bool = False


class UndecidedData(Value, frozen=True):
    """Data that stays untouched until an operator acts.

    :param reason: includes the remedy.
    :param volumes: the UUIDs of the volumes that belong to the described VM.
    """

    node: str
    ref: DataRef
    version: DataVersion
    reason: str
    volumes: tuple[str, ...] = ()


class CatchUpRecord(Value, frozen=True):
    """The progress of the catch-up. The record stays, because a host can return at any time.

    :param shared: the newest known shared records from before the recovery.
    :param scanned: the sorted keys of the storage that nodes have compared with the state.
    """

    shared: SharedRecords
    scanned: tuple[str, ...] = ()
    undecided: tuple[UndecidedData, ...] = ()


class Verdict(StrEnum):
    """What becomes of described data."""

    ADOPT = "adopt"  # the described records replace those in the state
    ACKNOWLEDGE = "acknowledge"  # the state already accounts for the data
    SUPERSEDED = "superseded"  # a newer copy is in use, and the disks become an old disk
    DIVERGED = "diverged"  # the same, but the disks have writes that the copy in use lacks


class CatchUp(Value, frozen=True, tag="catch_up"):
    """Applies the verdict on one description, unless its subject has changed since the decision.

    :param expect_revision: the revision of the described VM in the state, or 0.
    :param change: the text for the audit log and the recovery plan.
    """

    description: Description
    verdict: Verdict
    expect_origin: RecordOrigin | None = None
    expect_revision: int = 0
    is_first_hand: bool = False
    change: str = ""


class FinishScan(Value, frozen=True, tag="finish_scan"):
    """Reports that the proposer has compared a pool, or its data directory, with the state.

    :param confirmed: the UUIDs of the VMs whose disks the proposer has found.
    :param running: the UUIDs of the guests that run on the proposer's host.
    :param replicas: the proposer's complete replicas, by VM UUID.
    :param removed: the UUIDs of the proposer's VMs that its surviving descriptions lack.
    """

    pool: str = ""
    confirmed: tuple[str, ...] = ()
    running: tuple[str, ...] = ()
    replicas: dict[str, StandbyRecord] = {}
    undecided: tuple[UndecidedData, ...] = ()
    removed: tuple[str, ...] = ()
