"""The record and the commands of a live copy, which `ImportVm` begins."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.vm import DiskSpec, NicSpec
from blixard.model.volume import VolumeRecord


class ReplacedVm(Value, frozen=True):
    """The VM that a live restore has replaced, and that a cancellation brings back.

    `record` is the `VmRecord` as MessagePack, so that new fields of a VM do not change the encoding
    of a stored state. `images` are that record's images, and `pool` holds its root disk. `volumes`
    are only the replaced volumes.
    """

    record: bytes
    images: tuple[tuple[str, str], ...] = ()
    pool: str = ""
    volumes: tuple[VolumeRecord, ...] = ()


class LiveCopy(Value, frozen=True):
    """An unfinished copy of a VM's root disk and of the `volumes` with these names.

    Only the source of the copy's kind interprets `parameters`, which must not hold secrets.
    `is_takeover` means that the VM existed before, on a host that is off.
    """

    id: str
    status: LiveCopyStatus
    parameters: dict[str, str] = {}
    volumes: tuple[str, ...] = ()
    replaced: ReplacedVm | None = None
    is_takeover: bool = False

    @property
    def replaced_id(self) -> str:
        """The ID of the staging directory that keeps the VM's earlier files."""
        return f"{self.id}-replaced"


class ReportLiveCopy(Value, frozen=True, tag="report_live_copy"):
    """Reports the progress of the copy `id` of the VM `uuid`."""

    uuid: str
    id: str
    status: LiveCopyStatus


class FinishLiveCopy(Value, frozen=True, tag="finish_live_copy"):
    """Records that the VM no longer depends on the source."""

    uuid: str
    id: str


class ReturningSettings(Value, frozen=True):
    """The settings of a replaced VM that depend on resources which other VMs can take."""

    nics: tuple[NicSpec, ...]
    network_config: str
    security_groups: tuple[str, ...]
    disks: tuple[DiskSpec, ...]


class CancelLiveCopy(Value, frozen=True, tag="cancel_live_copy"):
    """Discards the copied disks, including the guest's writes to them.

    `settings` has the interfaces, security groups and volumes that a replaced VM can still get. It
    is always UNSET before level 22.
    """

    uuid: str
    id: str
    settings: ReturningSettings | UnsetType = UNSET
