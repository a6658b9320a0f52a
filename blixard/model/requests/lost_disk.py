"""Requests and replies for lost disks."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Vm


class RecreateVmDiskRequest(Value, frozen=True):
    """`volume` is a volume of the VM `name`, or empty for the root disk.

    `firmware_state` selects the lost TPM state or UEFI variables instead of a disk.
    """

    name: str = ""
    volume: str = ""
    dry_run: bool = False
    firmware_state: bool = False
    expect_uuid: str = ""


class RecreateVmDiskReply(Value, frozen=True):
    """`changed` is false if the disk is not lost."""

    changed: bool = False
    vm: Vm | None = None
