"""Erases the guest memory that a snapshot left in a disk of a running guest.

An internal snapshot stores the memory past the end of the virtual disk, where the guest could read
it once the disk has grown. See `blixard.hypervisor.disks.saved_memory`.
"""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

from blixard.hypervisor.disks import saved_memory
from blixard.hypervisor.libvirt.checkpoints.bitmaps import inspect_disks, qmp_command
from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool
from blixard.hypervisor.libvirt.domain.lookup import require_managed


async def erase(guest_pool: DedicatedPool, uuid: str, owner: str, path: str = "") -> None:
    """Erase saved memory in a disk, if a running guest is using that disk.

    `path` is a volume's file, or '' for the root disk. Each qemu-io command is sent in a separate
    libvirt call. Erasing gigabytes in a single call would exceed the call's timeout.
    """
    operation = f"erase saved memory in a disk of domain {uuid}"
    domain_disks = await guest_pool.call(operation, partial(inspect_disks, uuid=uuid, owner=owner))
    disk = next((disk for disk in domain_disks.disks if disk.path == path or not path), None)
    if domain_disks.domain_id is None or disk is None or disk.read_only:
        return
    commands = await asyncio.to_thread(saved_memory.erase_commands, Path(disk.path))
    if not commands:
        return
    for command in (*commands, "flush"):
        run = partial(_qemu_io, uuid=uuid, owner=owner, node=disk.node, command=command)
        await guest_pool.call(operation, run)
    await asyncio.to_thread(saved_memory.check_erased, Path(disk.path))


def _qemu_io(connect: Any, /, *, uuid: str, owner: str, node: str, command: str) -> None:
    """Run a qemu-io command through the guest's disk device, since QEMU permits no other writer."""
    domain = require_managed(connect, uuid, owner)
    for block in qmp_command(domain, "query-block"):
        if block.get("inserted", {}).get("node-name") == node:
            command_line = f'qemu-io -d {block["qdev"]} "{command}"'
            qmp_command(domain, "human-monitor-command", command_line=command_line)
