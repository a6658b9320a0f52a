"""The status of a live copy: a VM runs while its disks are still being restored or imported."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value


class LiveCopyKind(StrEnum):
    """What a live copy reads: a backup, or the disks on another hypervisor."""

    RESTORE = "restore"
    IMPORT = "import"


class LiveCopyStatus(Value, frozen=True):
    """The progress of a live copy from `source`, which is a description for display.

    `total_bytes` is 0 while unknown. `merging` is true once all data has arrived, and the guest's
    new writes are being merged into the disks. `error` is why the copy is not advancing.
    """

    kind: LiveCopyKind = LiveCopyKind.RESTORE
    source: str = ""
    done_bytes: int = 0
    total_bytes: int = 0
    merging: bool = False
    error: str = ""
