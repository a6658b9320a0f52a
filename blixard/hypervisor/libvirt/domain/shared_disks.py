"""Handles the ownership of disks in shared pools. Every function blocks.

A shared pool is a storage pool that several hosts have mounted, for example over NFS.

libvirt normally makes QEMU's user the owner of a disk when QEMU starts, and makes root the owner
again when QEMU exits. After a migration or a failover, QEMU exits on the old host while the guest
is already running on the new host. If the old host changed the owner then, QEMU on the new host
would lose access to the disk. Shared disks are therefore exempt from these ownership changes, and
always belong to QEMU's user.
"""

from __future__ import annotations

import os
import pwd
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import is_shared_file
from blixard.hypervisor.libvirt.xml.domain import parse_xml
from blixard.model.errors import BlixardError, Code


def process_owner(connect: Any, /) -> tuple[int, int]:
    """Return the uid and gid under which libvirt runs guests."""
    root = parse_xml(connect.getCapabilities())
    for model in root.iterfind("host/secmodel"):
        if model.findtext("model") == "dac":
            uid, gid = model.findtext("baselabel", "+0:+0").split(":")
            return int(uid), int(gid)
    return 0, 0


def process_user(connect: Any, /) -> str:
    """Return the user that runs guests, by name if possible, because IDs differ between hosts."""
    uid, _ = process_owner(connect)
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"+{uid}"


def give_to_qemu(connect: Any, /, *, paths: Iterable[str]) -> None:
    """Make QEMU's user the owner of the `paths` that are in shared pools.

    Call this function only on the host to which the VM is assigned.
    """
    if shared := list(filter(is_shared_file, paths)):
        uid, gid = process_owner(connect)
        for path in shared:
            with file_errors("handing a disk to QEMU"):
                if Path(path).stat().st_uid != uid:
                    os.chown(path, uid, gid)


def check_owner(connect: Any, /, *, paths: Iterable[str]) -> None:
    """Check that QEMU on this host can open the shared disks of a guest that runs elsewhere.

    Raises UNAVAILABLE for a disk that is missing or belongs to root, because the source may still
    be attaching a new volume.
    """
    uid, _ = process_owner(connect)
    for path in filter(is_shared_file, paths):
        with file_errors("examining a shared disk"):
            owner = Path(path).stat().st_uid if Path(path).exists() else None
        if owner is None:
            raise BlixardError(Code.UNAVAILABLE, f"the shared disk {path} does not exist")
        if uid not in {0, owner}:
            raise BlixardError(
                Code.UNAVAILABLE if owner == 0 else Code.FAILED_PRECONDITION,
                f"{path} belongs to user {owner}, and QEMU runs as user {uid} on the target: use "
                "the same user ID on all hosts, or migrate the VM offline",
            )
