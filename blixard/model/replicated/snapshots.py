"""Records of VM snapshots and revert requests. The public view is in `blixard.model.vm`."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.errors import Code
from blixard.model.vm import Power, SnapshotState

SNAPSHOTS_MAX = 32
"""Maximum number of snapshots per VM, in any state."""
DESCRIPTION_MAX = 1024  # bytes


class SnapshotRecord(Value, frozen=True):
    """A VM snapshot in the replicated state. Times are Unix ms, and sizes are bytes.

    Requests to start or stop a VM are numbered. `after` is the number of the newest such request at
    the time when the snapshot was requested. The node takes the snapshot once that request is
    carried out or abandoned, and before any later request. The snapshot therefore captures the VM
    in the power state that the caller expected. `created_at_ms` is the request time until the
    snapshot is ready, then the time at which the hypervisor took it. `boot_revision` is the config
    revision from which the saved guest was started; 0 if the VM was stopped.

    `disc` (name and version) and `disc_sha256` identify the image in the CD-ROM drive; UNSET if the
    drive is empty. A revert that restores the guest's memory needs that image too. `drivers` holds
    the same two values for the second CD-ROM drive. `vcpus` and `memory_mib` are the saved guest's
    values; UNSET if the snapshot includes no memory, and before feature level 8.
    """

    name: str
    description: str = ""
    state: SnapshotState = SnapshotState.CREATING
    after: int = 0
    created_at_ms: int = 0
    power: Power = Power.STOPPED
    disk_bytes: int = 0
    boot_revision: int = 0
    code: Code | None = None
    message: str = ""
    disc: str | UnsetType = UNSET
    disc_sha256: str | UnsetType = UNSET
    vcpus: int | UnsetType = UNSET
    memory_mib: int | UnsetType = UNSET
    # No more fields fit. MessagePack uses a longer header for 16 fields, so another field would
    # change the encoding of every record.
    drivers: tuple[str, str] | UnsetType = UNSET

    @property
    def memory(self) -> bool:
        """Whether the snapshot includes the guest's memory, and not only its disks."""
        return self.power is not Power.STOPPED


class SnapshotScope(Value, frozen=True):
    """What a snapshot omits. Stored beside the `SnapshotRecord`, which has no room for more fields.

    :param disk_only: the snapshot omits the memory, even if the guest is on.
    :param later_volumes: the VM's volumes that were attached after the snapshot.
    :param addresses: the fixed IP addresses of the saved guest, which the VM may give up later.
    """

    disk_only: bool = False
    later_volumes: tuple[str, ...] = ()
    addresses: tuple[str, ...] | UnsetType = UNSET


class RevertOrder(Value, frozen=True):
    """A request to revert a VM to `snapshot`, which accompanies the power action REVERT.

    `memory` and `boot_revision` are copied from the snapshot when the revert is requested.
    """

    snapshot: str
    memory: bool
    boot_revision: int
