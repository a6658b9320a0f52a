"""Declares the RPCs for failover and for the disks that a failover leaves behind."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import VM_NAME, line
from blixard.services.base.pages import PAGE_RULES
from blixard.services.base.rpc import Rpc
from blixard.services.replication import disk_checks, failover, old_disks
from blixard.services.validation.fields import NAME, NODE, OPERATION_ID_MAX, OWNER, required

_OLD_DISK = {"old_disk": line(OPERATION_ID_MAX)}

RPCS = (
    Rpc(
        r.RecoverVmRequest,
        failover.recover_vm,
        {**NAME, **NODE, **OWNER, **_OLD_DISK, "from_node": optional(VM_NAME)},
    ),
    Rpc(r.CheckVmDisksRequest, disk_checks.check_vm_disks, {**NAME, **_OLD_DISK}),
    Rpc(
        r.ListOldDisksRequest,
        old_disks.list_old_disks,
        {**OWNER, **PAGE_RULES, **NODE, "name": optional(VM_NAME)},
    ),
    Rpc(
        r.DeleteOldDiskRequest,
        old_disks.delete_old_disk,
        {
            "id": required(
                "the old disk's ID, as shown in the list of old disks", line(OPERATION_ID_MAX)
            )
        },
    ),
)
