"""Types for failover ("recovery") to a replica, and for the old disks left on the former node.

A run permit is the exclusive right of one node to run a VM. The permit's epoch increases each time
the permit moves to another node. level 13 is feature level 13.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.image import ImageFormat
from blixard.model.tenant import named
from blixard.model.verification import VerificationRecord
from blixard.model.vm import DiskSpec

OLD_DISK_DAYS = 7
"""How long a disk is kept after a request has replaced it."""


class RecoveryRecord(Value, frozen=True):
    """A VM's failover away from node `source`. `epoch` is the epoch of the new run permit.

    `copy_at_ms` is the time of the replica's checkpoint. The replica node may have a newer
    checkpoint than the state lists, so this time is final only once the replica is promoted.

    `awaits_takeover` is UNSET for a failover to a replica. For a VM on a shared pool, it is True
    until the new node has taken the disks over, and False afterwards.

    `verification` is UNSET unless the replica was promoted before all its data was verified.

    `detached_volumes` maps the name of each volume that a failover had to detach to its UUID.

    `old_disk` is the ID of the old disk that the VM has returned to; UNSET for any other failover.
    `awaits_old_disk` is True until the node has put that disk's files back, and otherwise UNSET.
    """

    source: str
    epoch: int
    at_ms: int
    copy_at_ms: int
    awaits_takeover: bool | UnsetType = UNSET
    detached_volumes: dict[str, str] | UnsetType = UNSET
    verification: VerificationRecord | UnsetType = UNSET
    old_disk: str | UnsetType = UNSET
    awaits_old_disk: bool | UnsetType = UNSET


class VmRecovery(Value, frozen=True):
    """The public view of a failover.

    Data that the guest wrote after `copy_at_ms` is lost. `notes` lists any other losses. `starts`
    means that the guest is started on the target. `off_since` means that the guest has not run
    since `copy_at_ms`, as confirmed by the VM's node. The guest has then written nothing that the
    replica lacks. `from_pool` means that the VM keeps its disks on shared pools, and loses only
    unflushed writes. `old_disk` is set if the VM returns to that old disk instead of a replica.
    """

    name: str = ""
    source: str = ""
    target: str = ""
    at_ms: int = 0
    copy_at_ms: int = 0
    starts: bool = False
    notes: tuple[str, ...] = ()
    off_since: bool = False
    from_pool: bool = False
    old_disk: str = ""


class OldDiskState(StrEnum):
    """The state of an old disk."""

    AWAITED = "awaited"  # its node has not yet reported which files it still has
    KEPT = "kept"
    DELETING = "deleting"
    REMOVED = "removed"  # its node was removed from the cluster; undone if the node rejoins


class OldDiskCause(StrEnum):
    """Why a VM no longer uses an old disk."""

    FAILOVER = "failover"
    REBUILD = "rebuild"
    RESTORE = "restore"
    RETURN = "return"  # the VM has returned to another old disk
    REPLICA = "replica"  # a replica, whose VM has continued from older data


class BaseImage(Value, frozen=True):
    """The image of a root disk. `key` is ``NAME:VERSION``, or '' for an empty disk."""

    key: str
    format: ImageFormat


class OldDiskOrigin(Value, frozen=True):
    """What was known about a VM's disks when they became an old disk.

    :param data_at_ms: the latest time at which the guest can have written to the disks.
    :param pools: the pool of each disk that stays behind, by volume name; '' names the root disk.
    :param verification: the result of a verification that found damage or did not finish.
    :param is_diverged: whether a recovery has continued from another copy, which may lack writes.
    :param image: set once the VM has changed to another image.
    :param is_root_only: True if the VM has kept its volumes, as in a rebuild; otherwise UNSET.
    :param cause: UNSET after a failover, and before level 24.
    :param expires_at_ms: UNSET if the old disk stays until someone deletes it.
    :param detached: by UUID, the VM's volumes that the restore or return has detached and left
        unchanged. A return to this old disk attaches them again.
    :param storage_replaced: True once other storage was accepted for one of the `pools`.
    """

    data_at_ms: int
    pools: dict[str, str]
    image_sha256: str
    disk_bytes: int
    is_damaged: bool = False
    verification: VerificationRecord | UnsetType = UNSET
    is_diverged: bool | UnsetType = UNSET
    image: BaseImage | UnsetType = UNSET
    is_root_only: bool | UnsetType = UNSET
    cause: OldDiskCause | UnsetType = UNSET
    expires_at_ms: int | UnsetType = UNSET
    detached: dict[str, DiskSpec] | UnsetType = UNSET
    storage_replaced: bool | UnsetType = UNSET


class OldDiskRecord(Value, frozen=True):
    """The disks that a VM left on `node` when it got other disks.

    `vm` is the VM's UUID, and `name` is its name at that time. `volumes` maps the UUID of each
    volume that failed over with the VM to its name.

    The node sets the disk files aside by moving them to a separate directory. `paths` lists their
    new locations, and is empty until then. While `paths` is empty, the node may still have the VM's
    domain, and even a running guest. `split_brain_at_ms` is when the node reported that this guest
    was still running; UNSET if there was no such report (always UNSET before level 13).
    `handed_over` is True if the node had ended the guest before the failover; otherwise UNSET.

    `data_lost` is True if the deletion may remove the VM's best copy; otherwise UNSET. That field
    and `origin` are always UNSET before level 21.

    `has_no_files` is True if the record stays only to report a split brain on shared disks.

    Add new fields to `origin`: a 16th field would change the MessagePack header of stored records.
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
    handed_over: bool | UnsetType = UNSET
    origin: OldDiskOrigin | UnsetType = UNSET
    data_lost: bool | UnsetType = UNSET
    has_no_files: bool | UnsetType = UNSET

    @property
    def expires_at_ms(self) -> int:
        """When the old disk is deleted, or 0. No request has given up a split brain's writes."""
        if self.split_brain_at_ms or not self.origin:
            return 0
        return self.origin.expires_at_ms or 0

    @property
    def cause(self) -> OldDiskCause:
        """Why the VM no longer uses the disks."""
        if self.origin and self.origin.cause:
            return self.origin.cause
        return OldDiskCause.REBUILD if self.is_root_only else OldDiskCause.FAILOVER

    @property
    def data_at_ms(self) -> int:
        """The time of the disk's data, not counting the writes of a split brain."""
        return self.origin.data_at_ms if self.origin else self.at_ms

    @property
    def is_damaged(self) -> bool:
        """Whether the disks were known to be damaged when the VM left them."""
        return bool(self.origin and self.origin.is_damaged)

    @property
    def is_root_only(self) -> bool:
        """Whether this is a former root disk, whose VM has kept its volumes."""
        return bool(self.origin and self.origin.is_root_only)

    @property
    def owner(self) -> str:
        """The tenant that the VM belonged to."""
        return named(self.tenant)

    @property
    def awaited(self) -> bool:
        """Whether the node has yet to set the disks aside."""
        return not (self.paths or self.has_no_files)


class OldDisk(Value, frozen=True):
    """The public view of an old disk: the disks that a VM left behind when it got others.

    The VM `name` left its root disk and volumes on `node` at `at_ms`. `paths` are their files on
    that node.

    `split_brain_at_ms` is when that node found the guest still running after the failover, and
    stopped it; 0 if it did not. `needed` means that the disk may have the VM's best intact data.
    `vm_name` is the VM's current name; '' if the VM was deleted or has changed tenants.
    `root_only` means that the VM has kept its volumes. `image` is the image that the old disk is
    based on, if the VM has changed to another image since. `expires_at_ms` is 0 for an old disk
    that stays until someone deletes it.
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
    needed: bool = False
    vm_name: str = ""
    root_only: bool = False
    image: str = ""
    cause: OldDiskCause = OldDiskCause.FAILOVER
    expires_at_ms: int = 0


class RecoverVm(Value, frozen=True, tag="recover_vm"):
    """Fails a VM over: assigns the VM and its run permit to `node`.

    That node has either a replica of the VM or access to the shared pool that holds the root disk.

    `host_is_off` is an operator's confirmation that the VM's host is fenced. Without that
    confirmation, the VM's node must have reported that the disks are lost and that no guest runs on
    them. `forced` overrides the VM's placement constraints and, from level 13 on, a cordon
    of `node`.

    `stays_off` is True if the guest had shut itself down. The VM is then not started, although its
    desired state is running. Otherwise, `stays_off` is UNSET (always UNSET before level 13).

    `expired_renewal` is set for an automatic failover, from level 15 on. The lease of the VM's node
    has then expired, which means that the node is fenced, so `host_is_off` is not needed. The value
    is the sequence number of the lease's last renewal.

    A confirmed handover in the VM's record also replaces `host_is_off`.
    """

    uuid: str
    expect_revision: int
    node: str
    host_is_off: bool = False
    forced: bool = False
    stays_off: bool | UnsetType = UNSET
    expired_renewal: int | UnsetType = UNSET


class ReturnToOldDisk(Value, frozen=True, tag="return_to_old_disk"):
    """Assigns a VM and its run permit to the node of one of its old disks.

    `host_is_off` and `forced` are as in `RecoverVm`. Without `host_is_off`, the VM's node must have
    confirmed at `expect_revision` that the guest is off. `starts` requests a start on the old disk.
    """

    uuid: str
    expect_revision: int
    old_disk: str
    starts: bool
    host_is_off: bool = False
    forced: bool = False


class RebuildVm(Value, frozen=True, tag="rebuild_vm"):
    """Gives a stopped VM a new root disk from `image`. The former root disk becomes an old disk."""

    uuid: str
    expect_revision: int
    image: str
    image_sha256: str


class FinishRecovery(Value, frozen=True, tag="finish_recovery"):
    """Reports that a replica was promoted to be the VM's disks.

    `epoch` is the epoch of the promoting node's run permit, and `copy_at_ms` is the time of the
    replica's checkpoint. `unverified_bytes` is set if the node verifies that much data afterwards
    (from level 19 on).
    """

    uuid: str
    epoch: int
    copy_at_ms: int
    unverified_bytes: int | UnsetType = UNSET


class ReportOldDisk(Value, frozen=True, tag="report_old_disk"):
    """Reports that a node has removed the VM's domain, and keeps its disks, if any, at `paths`."""

    id: str
    paths: tuple[str, ...] = ()
    size_bytes: int = 0


class KeepOldDisk(Value, frozen=True, tag="keep_old_disk"):
    """Records an old disk whose files the proposer is about to rename. Can be repeated."""

    old_disk: OldDiskRecord


class ReleaseReplica(Value, frozen=True, tag="release_replica"):
    """Reports that the proposer no longer has the diverged replica of the planned old disk `id`."""

    uuid: str
    id: str


class ReportSplitBrain(Value, frozen=True, tag="report_split_brain"):
    """Reports that the node of an old disk found the guest still running on that disk."""

    id: str


class DeleteOldDisk(Value, frozen=True, tag="delete_old_disk"):
    """Requests the deletion of an old disk. `data_lost` is as in `OldDiskRecord`."""

    id: str
    data_lost: bool | UnsetType = UNSET
