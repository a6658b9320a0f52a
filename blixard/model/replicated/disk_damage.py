"""Damage that a node has found in a VM's own disks."""

from __future__ import annotations

from blixard.model.base import Value

MISSING = "is missing"
"""The `problem` of a lost disk. The text is stored, and must never change."""


class DiskDamageRecord(Value, frozen=True):
    """One damaged disk: the volume of that name, or the root disk if `volume` is ''.

    `problem` is the text that follows the disk's name in a message, such as "has a damaged header".
    """

    volume: str
    problem: str

    @property
    def disk(self) -> str:
        """The disk's name in a sentence."""
        return f"volume {self.volume}" if self.volume else "the root disk"


class ReportDiskDamage(Value, frozen=True, tag="report_disk_damage"):
    """Reports all disks of a VM that failed their check. Proposed by the VM's node.

    `epoch` is the epoch of that node's run permit (its exclusive right to run the VM). An empty
    `disks` clears an earlier report.
    """

    uuid: str
    epoch: int
    disks: tuple[DiskDamageRecord, ...]
