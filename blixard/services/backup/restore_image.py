"""Imports the base image of a backup into this node's image store."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from contextlib import closing

from blixard.aiokit.blocking import in_thread
from blixard.backups.manifest import Image
from blixard.backups.raw_file import RawFile
from blixard.backups.reading import ContentReader, Run
from blixard.backups.store_handle import StoreHandle
from blixard.backups.transfer import Transfer
from blixard.hypervisor.bulk.budget import current_job
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.upload import Upload
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import fd_path


async def restore_image(
    images: ImageStore,
    handle: StoreHandle,
    reader: ContentReader,
    image: Image,
    add_progress: Callable[[int], None],
    after_batch: Callable[[], Awaitable[None]] | None = None,
) -> StoredImage:
    """Let the IO process write the image's file, which the image store then hashes and checks.

    :param add_progress: gets half of the image's size during each of the two steps.
    :raises CorruptDataError: if the backup is damaged.
    """
    size_bytes, done_bytes = image.content.size_bytes, 0

    def advance(count: int) -> None:
        nonlocal done_bytes
        done_bytes += count
        add_progress(count)

    upload = await images.begin(
        size=None, declared_format=image.format.value, expected_sha256=image.sha256
    )
    if not isinstance(upload, Upload):  # another job has imported the image meanwhile
        if (stored := await images.get(image.sha256)) is None:
            raise BlixardError(Code.UNAVAILABLE, "the VM's image was just removed: try again")
        advance(size_bytes)
        return stored

    def open_file() -> RawFile:
        os.ftruncate(fd := upload.lend_to_sandbox(), size_bytes)
        # A duplicate of the descriptor would keep the upload's lock until the job ends.
        return RawFile(os.open(fd_path(fd), os.O_WRONLY))

    async def reserve_space(_: list[Run]) -> None:
        await upload.reserve_written()
        if after_batch is not None:
            await after_batch()

    async with upload:
        with storage_errors(images.root, "write an image"):
            transfer = Transfer(reserve_space, lambda count: advance(count // 2))
            with closing(await in_thread(open_file)) as file:
                async with current_job().writing(file.path):
                    await transfer.run(handle, reader, image.content, file)
        await upload.hash_written(
            lambda hashed, _: advance((size_bytes + hashed) // 2 - done_bytes)
        )
        return await upload.commit()
