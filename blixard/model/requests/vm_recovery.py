"""Requests and replies about VMs that start from their copies, and about their old disks."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Vm
from blixard.model.vm_recovery import OldDisk, VmRecovery


class RecoverVmRequest(Value, frozen=True):
    """`node` has the copy to start from; empty: the one with the newest.

    `host_is_off`: a person knows that the VM's host is. `from_node` is the node that this is known
    of: a VM that is on another one is left alone. `force` overrides the VM's placement.
    """

    name: str = ""
    node: str = ""
    from_node: str = ""
    host_is_off: bool = False
    force: bool = False
    dry_run: bool = False


class RecoverVmReply(Value, frozen=True):
    """Where nothing has `changed`, `recovery` is the one that the VM had before, if it had any."""

    vm: Vm | None = None
    recovery: VmRecovery | None = None
    changed: bool = False


class CheckVmDisksRequest(Value, frozen=True):
    """About the VM as it is at `revision`. `end_guest`: end its guest, if a disk is lost."""

    name: str = ""
    revision: int = 0
    end_guest: bool = False


class CheckVmDisksReply(Value, frozen=True):
    """`lost` says in words which disk is; '' where all are there."""

    lost: str = ""


class ListOldDisksRequest(Value, frozen=True):
    """`name` is what the VM was called when it was recovered."""

    name: str = ""
    node: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListOldDisksReply(Value, frozen=True):
    old_disks: tuple[OldDisk, ...] = ()
    next_page_token: str = ""


class DeleteOldDiskRequest(Value, frozen=True):
    id: str = ""


class DeleteOldDiskReply(Value, frozen=True):
    """`old_disk` is what is still to be removed, by a node that does not answer."""

    old_disk: OldDisk | None = None
