"""Creates the base file for the root disks of VMs without an image. See `EMPTY_BASE_SHA256`.

Each node creates the file at its first use. The store never lists, transfers or removes the file.
"""

from __future__ import annotations

from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sync import sync_directory
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.layout import IMAGE_MODE, make_traversable
from blixard.model.image import EMPTY_BASE_SHA256


async def create_if_empty_base(path: Path) -> None:
    """Ensure that the file exists if `path` is the empty base. Do nothing for an image's path.

    :raises BlixardError: if the store cannot be written.
    """
    if path.name == EMPTY_BASE_SHA256:
        with storage_errors(path.parent, "create the base file of an empty disk"):
            await in_thread(lambda: _create(path))


def _create(path: Path) -> None:
    # The mode is set last, so it shows that an earlier call has finished.
    if path.exists() and path.stat().st_mode & 0o777 == IMAGE_MODE:
        return
    make_traversable(path.parent)
    path.touch(0o600)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
    path.chmod(IMAGE_MODE)
