"""Lists and fences the clients of RBD images."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Sequence

from blixard.hypervisor.ceph import blocklist, commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.contract.storage import DiskClient
from blixard.hypervisor.storage.rbd_images import RbdImage

CONCURRENCY = 4
"""For how many VMs a node fences clients at a time. Each client needs a process of its own."""


async def list_clients(image: RbdImage) -> set[DiskClient]:
    """Implement `StorageDriver.clients`. A client's ID is ``HOST:PORT/NONCE``."""
    addresses = await blocklist.list_watchers(image.connection, image.name.spec)
    return {DiskClient(address, address.rpartition(":")[0].strip("[]")) for address in addresses}


async def list_mirror_clients(image: RbdImage) -> set[str]:
    """Implement `NetworkStorageDriver.mirror_clients`. Each rbd-mirror watches this object."""
    arguments = (*image.connection.rados_options(), "listwatchers", "rbd_mirroring")
    try:
        output = await commands.run(image.connection, "rados", *arguments)
    except CephError:  # A pool that is not mirrored lacks the object.
        return set()
    return set(re.findall(r"watcher=(\S+)", output.decode()))


async def fence(
    images: Sequence[RbdImage],
    client_ids: Collection[str],
    *,
    has_exited: bool,
    with_lock_owners: bool,
) -> set[str]:
    """Implement `NetworkStorageDriver.fence`, in the Ceph cluster of each image."""
    locks = await asyncio.gather(
        *(blocklist.list_locks(image.connection, image.name.spec) for image in images)
    )
    addresses = set(client_ids)
    if with_lock_owners:
        addresses.update(lock.address for found in locks for lock in found)
    if not (addresses and images):
        return set()
    add_entries = blocklist.fence_exited if has_exited else blocklist.fence
    for connection in {image.connection for image in images}:
        await add_entries(connection, addresses)
    await asyncio.gather(
        *(
            blocklist.break_lock(image.connection, image.name.spec, lock)
            for image, image_locks in zip(images, locks, strict=True)
            for lock in image_locks
            if lock.address in addresses
        )
    )
    return addresses
