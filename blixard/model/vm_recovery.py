"""A VM that starts from its standby copy, and the disks that it leaves on its old host."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.tenant import named

RECOVERY_LEVEL = 12
"""The command level from which VMs are recovered, and their old disks are known."""


class RecoveryRecord(Value, frozen=True):
    """How a VM came from node `source` to the one that got the permit of `epoch`.

    `copy_at_ms` is when the checkpoint of its copy was taken. Until the copy is the VM's disk, it
    may turn out to be newer.
    """

    source: str
    epoch: int
    at_ms: int
    copy_at_ms: int


class VmRecovery(Value, frozen=True):
    """A recovery as callers see it. What the guest wrote after `copy_at_ms` is not in the VM, and
    neither is what `notes` name. `starts`: its guest is to run at the target. `off_since`: the
    VM's node confirms that the guest has been off since that copy, and so has written nothing more.
    """

    name: str = ""
    source: str = ""
    target: str = ""
    at_ms: int = 0
    copy_at_ms: int = 0
    starts: bool = False
    notes: tuple[str, ...] = ()
    off_since: bool = False


class OldDiskState(StrEnum):
    """Where an old disk stands."""

    AWAITED = "awaited"  # its host has not said yet what it still has
    KEPT = "kept"
    DELETING = "deleting"
    REMOVED = "removed"  # its node is no member; it goes on as it was if that joins again


class OldDiskRecord(Value, frozen=True):
    """What a recovered VM had on `node`: its own files, and those of the `volumes` that went with
    it, each by its UUID and with its name. `vm` is the VM's UUID, `name` what it was called.

    `paths` are those of the disks once the node has set them aside; until then it may have a domain
    of that VM, and even a guest. `split_brain_at_ms` is when the node reported that this guest was
    still running; UNSET if it was not, and before INTEGRITY_LEVEL.
    """

    id: str
    vm: str
    name: str
    node: str
    at_ms: int
    volumes: dict[str, str] = {}
    paths: tuple[str, ...] = ()
    size_bytes: int = 0
    deleting: bool = False
    tenant: str | UnsetType = UNSET
    split_brain_at_ms: int | UnsetType = UNSET

    @property
    def owner(self) -> str:
        """The tenant that the VM belonged to."""
        return named(self.tenant)

    @property
    def awaited(self) -> bool:
        """Whether its node has yet to set it aside."""
        return not self.paths


class OldDisk(Value, frozen=True):
    """An old disk as callers see it: the root disk and the volumes that VM `name` had on `node`
    when it was recovered elsewhere, at `at_ms`. `paths` are their files there.

    `split_brain_at_ms` is when that node found the guest still running after the failover, and
    stopped it; 0 if it did not.
    """

    id: str = ""
    name: str = ""
    node: str = ""
    state: OldDiskState = OldDiskState.AWAITED
    at_ms: int = 0
    size_bytes: int = 0
    paths: tuple[str, ...] = ()
    tenant: str = ""
    split_brain_at_ms: int = 0


class RecoverVm(Value, frozen=True, tag="recover_vm"):
    """Gives a VM, and the permit to run it, to the `node` that has a copy of it.

    `host_is_off` is a person's word about the VM's node. Without it, that node has said that the
    disks are lost, and that no guest runs on them. `forced`: its placement does not count
    and, from INTEGRITY_LEVEL on, neither does a cordon of `node`.

    `stays_off` is True if the guest had shut itself down, so that the VM is not started although
    its desired state is running. It is UNSET otherwise, and before INTEGRITY_LEVEL.
    """

    uuid: str
    expect_revision: int
    node: str
    host_is_off: bool = False
    forced: bool = False
    stays_off: bool | UnsetType = UNSET


class FinishRecovery(Value, frozen=True, tag="finish_recovery"):
    """The node with the permit of `epoch` has made the copy of `copy_at_ms` the VM's disks."""

    uuid: str
    epoch: int
    copy_at_ms: int


class ReportOldDisk(Value, frozen=True, tag="report_old_disk"):
    """A node has no domain of the VM any more, and keeps its disks at `paths`; or none of them."""

    id: str
    paths: tuple[str, ...] = ()
    size_bytes: int = 0


class ReportSplitBrain(Value, frozen=True, tag="report_split_brain"):
    """The node of an old disk found the guest still running on that disk."""

    id: str


class DeleteOldDisk(Value, frozen=True, tag="delete_old_disk"):
    """Orders an old disk's removal."""

    id: str
