"""Types for volumes: disks that outlive the VMs they are attached to."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.pool import IN_DATA_DIRECTORY, DiskLocation
from blixard.model.tenant import named

MIB = 1024 * 1024
SIZE_MIB_MAX = 64 * 1024 * 1024


class VolumeState(StrEnum):
    """The life-cycle state of a volume."""

    CREATING = "creating"  # recorded; the node is creating the file
    READY = "ready"
    FAILED = "failed"  # the message gives the reason; transient failures are retried
    DELETING = "deleting"


class DeletionProtection(StrEnum):
    """A requested change of a volume's deletion protection."""

    ENABLED = "enabled"
    DISABLED = "disabled"


class Volume(Value, frozen=True):
    """The public view of a volume.

    `size_mib` is the requested size, and `seen_mib` is the size of the file; they differ until a
    resize completes. `attached_to` is the VM to which the volume is attached; after a detach, the
    field stays set until the guest releases the volume. `pool` is the requested storage pool, and
    `current_pool` holds the file; they differ until a move completes. `move_error` says why the
    last attempt of that move failed. `target_node` is the node to which a detached volume is
    moving, and `move_error` also applies to that move.

    `lost` is true if the volume's data is missing from its storage.
    """

    name: str = ""
    uuid: str = ""
    node: str = ""
    size_mib: int = 0
    seen_mib: int = 0
    state: VolumeState = VolumeState.CREATING
    message: str = ""
    attached_to: str = ""
    revision: int = 0
    created_at_ms: int = 0
    tenant: str = ""
    pool: str = ""
    current_pool: str = ""
    move_error: str = ""
    deletion_protection: bool = False
    lost: bool = False
    target_node: str = ""


class VolumeReport(Value, frozen=True):
    """The observed state of a volume's file. `size_mib` is 0 until the file has been seen.

    `lost` is True if the file has existed and is missing (always UNSET before level 21).
    """

    state: VolumeState = VolumeState.CREATING
    size_mib: int = 0
    message: str = ""
    lost: bool | UnsetType = UNSET


class VolumeMove(Value, frozen=True):
    """A pending move of a volume's file between nodes. `error` is from the last attempt."""

    source: str
    target: str
    error: str = ""


class VolumeRecord(Value, frozen=True):
    """A volume in the replicated state; `revision` counts its changes by callers.

    `pool` is the requested storage pool, and `file_location` is where the file is. Both are UNSET
    for the data directory. `deletion_protection` is True or UNSET.

    From level 23 on, `blank_in` is the cluster's incarnation in which the volume was
    created empty, until a VM attaches the volume. `left_on` are the nodes that may have an obsolete
    or unfinished copy of the file.
    """

    name: str
    uuid: str
    node: str
    size_mib: int
    deleting: bool = False
    revision: int = 1
    created_at_ms: int = 0
    report: VolumeReport = VolumeReport()
    tenant: str | UnsetType = UNSET
    pool: str | UnsetType = UNSET
    file_location: DiskLocation | UnsetType = UNSET
    deletion_protection: bool | UnsetType = UNSET
    blank_in: int | UnsetType = UNSET
    move: VolumeMove | UnsetType = UNSET
    left_on: tuple[str, ...] | UnsetType = UNSET

    @property
    def location(self) -> DiskLocation:
        """The location of the volume's file."""
        return self.file_location or IN_DATA_DIRECTORY

    @property
    def owner(self) -> str:
        """The tenant that owns the volume."""
        return named(self.tenant)

    @property
    def state(self) -> VolumeState:
        """The state shown to callers."""
        return VolumeState.DELETING if self.deleting else self.report.state

    @property
    def made(self) -> bool:
        """Whether the file has ever existed. If so, a missing file means data loss."""
        return self.report.size_mib > 0

    @property
    def settled(self) -> bool:
        """Whether the node has completed, or failed, the last requested change."""
        if self.deleting or self.report.state is VolumeState.CREATING:
            return False
        return self.report.state is VolumeState.FAILED or self.report.size_mib >= self.size_mib
