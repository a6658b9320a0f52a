"""Stores the state that another host needs after a failover, such as a VM's UEFI variables.

Each root disk has one RADOS object, named ``IMAGE.state``. The object's key-value map has an entry
``KIND-EPOCH`` for each copy, which Ceph writes atomically.
"""

from __future__ import annotations

import errno

from blixard.hypervisor.ceph import commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.storage.rbd_images import RbdImage


async def save(disk: RbdImage, kind: str, epoch: int, content: bytes) -> None:
    """Implement `StorageDriver.save_state`. The content goes through standard input."""
    await _rados(disk, "setomapval", f"{kind}-{epoch}", stdin=content)
    for older_epoch in await _epochs(disk, kind):
        if older_epoch < epoch:
            await _rados(disk, "rmomapkey", f"{kind}-{older_epoch}")


async def load(disk: RbdImage, kind: str) -> bytes:
    """Implement `StorageDriver.load_state`."""
    if not (epochs := await _epochs(disk, kind)):
        return b""
    # Given a file name, rados writes the value itself and not a hex dump. "-" is standard output.
    return await _rados(disk, "getomapval", f"{kind}-{max(epochs)}", "-")


async def remove(disk: RbdImage) -> None:
    """Remove all state of a root disk, also from a full pool."""
    await _rados_if_exists(disk, "rm", "--force-full")


async def _epochs(disk: RbdImage, kind: str) -> list[int]:
    keys = (await _rados_if_exists(disk, "listomapkeys")).decode(errors="replace").split()
    epochs = (key.removeprefix(f"{kind}-") for key in keys)
    return [int(epoch) for epoch in epochs if epoch.isdecimal()]


async def _rados_if_exists(disk: RbdImage, command: str, *options: str) -> bytes:
    try:
        return await _rados(disk, command, *options)
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise
        return b""


async def _rados(disk: RbdImage, command: str, *arguments: str, stdin: bytes = b"") -> bytes:
    pool, state = disk.connection.rados_options(), f"{disk.name.image}.state"
    return await commands.run(
        disk.connection, "rados", *pool, command, state, *arguments, stdin=stdin
    )
