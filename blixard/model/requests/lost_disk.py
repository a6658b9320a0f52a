"""Requests and replies for lost disks, and for disks without a record."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Vm, VmSpec
from blixard.model.volume import Volume


class RecreateVmDiskRequest(Value, frozen=True):
    """`volume` is a volume of the VM `name`, or empty for the root disk.

    `firmware_state` selects the lost TPM state or UEFI variables instead of a disk.
    """

    name: str = ""
    volume: str = ""
    dry_run: bool = False
    firmware_state: bool = False


class RecreateVmDiskReply(Value, frozen=True):
    """`changed` is false if the disk is not lost."""

    changed: bool = False
    vm: Vm | None = None


class OrphanedDisk(Value, frozen=True):
    """A root disk or a volume in a shared pool, where no record expects the disk.

    :param in_use: a guest or another program has the disk open.
    :param recorded_as: the VM or volume with this UUID, whose record names another location.
    :param error: why the disk cannot be read.
    """

    uuid: str = ""
    is_volume: bool = False
    path: str = ""
    size_mib: int = 0
    in_use: bool = False
    recorded_as: str = ""
    error: str = ""


class ListOrphanedDisksRequest(Value, frozen=True):
    """`node` reads the pool `name`; empty selects the node that receives the call."""

    name: str = ""
    node: str = ""


class ListOrphanedDisksReply(Value, frozen=True):
    disks: tuple[OrphanedDisk, ...] = ()
    warnings: tuple[str, ...] = ()


class AdoptDiskRequest(Value, frozen=True):
    """Turns a root disk into a stopped VM with `spec`, or a volume into the volume `spec.name`.

    If that VM or volume exists and has lost its disk, the disk takes the lost disk's place.
    """

    pool: str = ""
    uuid: str = ""
    spec: VmSpec = VmSpec()
    node: str = ""
    tenant: str = ""
    dry_run: bool = False


class AdoptDiskReply(Value, frozen=True):
    """`changed` is false if the disk already belongs to the VM or volume of that name."""

    changed: bool = False
    vm: Vm | None = None
    volume: Volume | None = None
