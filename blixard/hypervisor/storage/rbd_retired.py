"""Disposes of the image that a restore or a move has replaced, without blocking the VM.

An image that has an operator's snapshots, or that Ceph refuses to remove, gets another name.
"""

from __future__ import annotations

import errno
import secrets
from collections.abc import Iterable

import structlog

from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.storage.rbd_images import RbdImage

_SUFFIX = ".replaced-"

_log = structlog.get_logger(__name__)


async def retire(image: RbdImage) -> None:
    """Implement `NetworkStorageDriver.retire`."""
    if not await _remove_if_unused(image):
        kept = image.sibling(image.name.kind, image.name.key + _SUFFIX + secrets.token_hex(4))
        await image.rename(kept)
        _log.warning("kept a replaced disk that has snapshots or clients", image=kept.name.spec)


async def remove_unused(images: Iterable[RbdImage]) -> None:
    """Remove the retired images among `images` that no longer have snapshots or clients."""
    for image in images:
        if _SUFFIX in image.name.key:
            await _remove_if_unused(image)


async def _remove_if_unused(image: RbdImage) -> bool:
    if await image.named_snapshots():
        return False
    try:
        await image.remove()
    except CephError as error:
        if error.errno not in {errno.EBUSY, errno.ENOTEMPTY, errno.EMLINK}:
            raise
        return False
    return True
