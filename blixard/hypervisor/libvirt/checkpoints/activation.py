"""Activates the disks of a paused guest without letting the guest run.

After a migration, QEMU keeps a guest's disks inactive until the guest is resumed. This happens on
the target, and also on the source if the migration fails at its very end. QEMU 7.2 aborts if it is
asked to migrate or to change an inactive disk.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command
from blixard.model.errors import BlixardError

_EXPORT_ID = "blixard-activation"


def activate_disks(domain: Any) -> None:
    """Activate all disks of an active virDomain. Idempotent; blocks; may raise libvirtError.

    QEMU has a command for this only from version 10.0. However, every version activates a disk
    before it exports the disk, even if the export then fails because no NBD server is running. This
    function therefore attempts an export of each disk and ignores the error.
    """
    if qmp_command(domain, "query-status")["running"]:
        return
    for device in qmp_command(domain, "query-block"):
        if node := device.get("inserted", {}).get("node-name"):
            with suppress(BlixardError):
                qmp_command(domain, "block-export-add", type="nbd", id=_EXPORT_ID, node_name=node)
                qmp_command(domain, "block-export-del", id=_EXPORT_ID)
