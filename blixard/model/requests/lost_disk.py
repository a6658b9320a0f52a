"""Requests and replies for lost disks, and for disks without a record."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Vm


class RecreateVmDiskRequest(Value, frozen=True):
    """`volume` is a volume of the VM `name`, or empty for the root disk."""

    name: str = ""
    volume: str = ""
    dry_run: bool = False


class RecreateVmDiskReply(Value, frozen=True):
    """`changed` is false if the disk is not lost."""

    changed: bool = False
    vm: Vm | None = None
