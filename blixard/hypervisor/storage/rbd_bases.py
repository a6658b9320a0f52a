"""Uploads base images to an RBD pool, and removes them.

Several nodes may do either at the same time. An image gets its final name only when it is complete,
and loses that name before it is removed, unless the pool is full. Each rename is atomic.
"""

from __future__ import annotations

import errno
import secrets
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import structlog

from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.disks import qemu_nbd
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.storage.copying import (
    ExtentReader,
    base_bytes,
    copy_content,
    data_extents,
    keep_going,
)
from blixard.hypervisor.storage.rbd_images import RbdImage
from blixard.model.errors import BlixardError

SNAPSHOT = "base"
"""The snapshot of a base image from which root disks are cloned."""

_log = structlog.get_logger(__name__)


def base_of(disk: RbdImage, overlay: Overlay) -> RbdImage:
    """Return a root disk's base image. The node's file of an image is named by its SHA-256."""
    return disk.sibling(rbd_names.BASE, Path(overlay.base_path).name)


async def upload(base: RbdImage, overlay: Overlay) -> None:
    """Copy this node's file of a base image to the pool, unless the pool has the image."""
    if await base.info(SNAPSHOT) is not None:
        return
    if await base.info() is not None and SNAPSHOT not in await base.snapshots():
        # A removal from a full pool was interrupted.
        await base.rename(_with_temporary_name(base))
    draft = _with_temporary_name(base)
    try:
        await draft.create(await base_bytes(overlay))
        await copy_image(overlay, draft)
        await draft.create_snapshot(SNAPSHOT)
        # rbd can report success for both of two concurrent renames to the same name.
        if await draft.rename(base) and await draft.info() is None:
            _log.info("uploaded a base image", image=base.name.spec)
        else:  # Another node was faster.
            await draft.remove()
    except BlixardError:
        with suppress(BlixardError):  # `remove_unused` removes the draft later
            await draft.remove()
        raise


async def copy_image(overlay: Overlay, empty: RbdImage) -> None:
    """Write the data of this node's file of a base image to an empty image."""
    # The file is untrusted, so a process without the key parses it.
    async with (
        qemu_nbd.serve_image(Path(overlay.base_path), overlay.base_format) as source,
        empty.serve() as target,
    ):
        await copy_content(ExtentReader(source, await data_extents(source)), target, keep_going)
        await target.flush()


async def remove_unused(images: Collection[RbdImage], needed: Collection[str]) -> None:
    """Implement `StorageDriver.remove_unused_bases`, which also covers interrupted uploads."""
    for base in images:
        if base.name.kind != rbd_names.BASE:
            continue
        if _sha256_of(base) in needed or await base.has_clones():
            continue
        try:
            await _remove(base)
        except CephError as error:
            # A node has just cloned the image, or is uploading it. Ceph then keeps the image,
            # and the removal of the pool's next root disk tries again.
            _log.warning("failed to remove a base image", error=error.message)


async def _remove(base: RbdImage) -> None:
    retired = _with_temporary_name(base)
    try:
        if not await base.rename(retired):
            return
    except CephError as error:
        if error.errno != errno.ETIMEDOUT:
            raise
        await base.remove()  # A full pool blocks a rename, but allows a removal.
    await retired.remove()


def _sha256_of(base: RbdImage) -> str:
    return base.name.key.partition(".")[0]


def _with_temporary_name(base: RbdImage) -> RbdImage:
    return base.sibling(rbd_names.BASE, f"{_sha256_of(base)}.{secrets.token_hex(4)}")
