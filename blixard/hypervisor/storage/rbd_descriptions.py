"""Stores the descriptions of an RBD pool's disks in the key-value map of one RADOS object.

``rbd image-meta`` does not fit. That command takes the value as an argument, which all users of the
host can read, needs the image to exist already, and passes the value on to the image's clones.
"""

from __future__ import annotations

import errno

from blixard.hypervisor.ceph import commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection


async def load(connection: CephConnection, name: str) -> bytes:
    """Implement `StorageDriver.load_description`."""
    try:
        return await _rados(connection, "getomapval", name, "-")
    except CephError as error:
        if error.errno == errno.ENOENT:
            return b""
        # rados has no error number for a missing key, so confirm that cause.
        if (
            not error.errno
            and name.encode() not in (await _rados(connection, "listomapkeys")).split()
        ):
            return b""
        raise


async def save(connection: CephConnection, name: str, content: bytes) -> None:
    """Implement `StorageDriver.save_description`."""
    if content:
        await _rados(connection, "setomapval", name, stdin=content)
        return
    try:
        await _rados(connection, "rmomapkey", name)
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise


async def _rados(
    connection: CephConnection, command: str, *arguments: str, stdin: bytes = b""
) -> bytes:
    pool, name = connection.rados_options(), f"blixard-{connection.pool_id}-descriptions"
    return await commands.run(connection, "rados", *pool, command, name, *arguments, stdin=stdin)
