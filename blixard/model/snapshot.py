"""Snapshots of VMs: what is recorded of one, and an ordered revert. What callers see: model.vm."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.errors import Code
from blixard.model.vm import Power, SnapshotState

SNAPSHOTS_MAX = 32
"""How many snapshots one VM may have, whatever their state."""
DESCRIPTION_MAX = 1024  # bytes


class SnapshotRecord(Value, frozen=True):
    """A snapshot in the replicated state; times in Unix ms, sizes in bytes.

    It is taken once the power order `after` was carried out or given up, and before any later
    one, so that it holds what the VM was when it was asked for. `created_at_ms` is when it was
    asked for until it is ready, then when the hypervisor took it. `boot_revision` is the config
    revision that the guest in its memory was started from; 0 where it was off. `disc` is the image
    in the CD-ROM drive, by name and version, with its content: who goes back to a guest's memory
    needs that too. Both are UNSET where the drive is empty. `vcpus` and `memory_mib` are what that
    guest has; UNSET where no memory is in it, and in snapshots from before TAKEN_LEVEL.
    `drivers` is as `disc` and `disc_sha256`, for the second drive.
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
    # The last that fits: with 16 fields MessagePack gives every record another first byte.
    drivers: tuple[str, str] | UnsetType = UNSET

    @property
    def memory(self) -> bool:
        """Whether it holds a guest's memory, and not its disks alone."""
        return self.power is not Power.STOPPED


class RevertOrder(Value, frozen=True):
    """What a power order with the action REVERT goes back to.

    `memory` and `boot_revision` are the snapshot's, taken over when it was ordered.
    """

    snapshot: str
    memory: bool
    boot_revision: int
