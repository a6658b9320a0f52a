"""Writes a backup to plain files, without a cluster or a daemon."""

from __future__ import annotations

import os
import resource
import shutil
import tempfile
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path

import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.backups.manifest import Image, Manifest, StoredContent, label_of
from blixard.backups.raw_file import RawFile
from blixard.backups.reading import ContentReader
from blixard.backups.store_handle import StoreHandle
from blixard.backups.transfer import Transfer, open_reader
from blixard.fileio.descriptors import closing_fd
from blixard.fileio.qcow2 import HEADER_READ_BYTES
from blixard.fileio.sparse import write_all
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks.qemu_img import QEMU_IMG, block_node, exit_error, json_filename
from blixard.images.formats.qcow2 import validate_header
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import ImageFormat
from blixard.model.vm_backup import VmBackup
from blixard.security.sandbox import Limits, Sandbox, fd_path

_CONVERT_SECONDS = 86_400
_ROOT_DISK = "root.raw"


async def extract_backup(
    handle: StoreHandle, backup: VmBackup, target: Path, progress: Callable[[int, int], None]
) -> list[str]:
    """Create the directory `target` with the files of a backup, and return the files' names.

    The directory appears only when it is complete.

    :raises CorruptDataError: if the backup is damaged.
    :raises BlixardError: if the store cannot be read, or the files cannot be written.
    """
    manifest = await handle.run(lambda store: store.open_backup(label_of(backup)))
    reader = await handle.run(open_reader)
    try:
        with ExitStack() as cleanup:
            draft = await in_thread(partial(_create_draft, target), undo=shutil.rmtree)
            cleanup.callback(shutil.rmtree, draft, ignore_errors=True)
            await _Extraction(handle, reader, manifest, draft, progress).run()
            return await in_thread(partial(_publish, draft, target))
    except OSError as error:
        raise invalid("to", f"cannot write {target}: {error.strerror or error}") from error


class _Extraction:
    def __init__(
        self,
        handle: StoreHandle,
        reader: ContentReader,
        manifest: Manifest,
        directory: Path,
        progress: Callable[[int, int], None],
    ) -> None:
        self._handle, self._manifest, self._directory = handle, manifest, directory
        self._reader, self._progress = reader, progress
        self._done_bytes = self._total_bytes = 0

    async def run(self) -> None:
        backup, body = self._manifest
        self._total_bytes = await self._handle.run(
            lambda _: sum(self._reader.data_bytes(content) for _, content in body.contents())
        )
        with self._create(_ROOT_DISK) as fd:
            await self._write_image(fd, body.image)
            await self._write(_ROOT_DISK, body.root)
        files = {f"volume-{volume.name}.raw": volume.content for volume in body.volumes}
        files |= {"firmware-variables": body.variables, "tpm-state": body.tpm}
        for name, content in files.items():
            if content.size_bytes:
                with self._create(name):
                    await self._write(name, content)
        description = msgspec.json.encode({"backup": backup, "spec": body.spec})
        texts = {"vm.json": msgspec.json.format(description) + b"\n"}
        if body.user_data_text:
            texts["user-data"] = body.user_data_text.encode()
        for name, text in texts.items():
            with self._create(name) as fd:
                await in_thread(partial(write_all, fd, text, 0))

    def _create(self, name: str) -> AbstractContextManager[int]:
        return closing_fd(
            os.open(self._directory / name, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        )

    async def _write_image(self, target: int, image: Image) -> None:
        """Write the base image as a raw disk. The caller then overlays the root disk's blocks."""
        if image.format is ImageFormat.RAW:
            await self._write(_ROOT_DISK, image.content)
            return
        with self._create("image.qcow2") as source:
            await self._write("image.qcow2", image.content)
            await in_thread((self._directory / "image.qcow2").unlink)
            # This check refuses an image that refers to other files of this host.
            validate_header(os.pread(source, HEADER_READ_BYTES, 0))
            await _convert_to_raw(source, target, self._manifest.body.root.size_bytes)

    async def _write(self, name: str, content: StoredContent) -> None:
        await in_thread(partial(os.truncate, self._directory / name, content.size_bytes))
        file = await RawFile.open(self._directory / name, os.O_RDWR)
        transfer = Transfer(file.write_zeros, self._add_progress)
        await transfer.run(self._handle, self._reader, content, file)

    def _add_progress(self, done_bytes: int) -> None:
        self._done_bytes += done_bytes
        self._progress(self._done_bytes, self._total_bytes)


async def _convert_to_raw(source: int, target: int, size_bytes: int) -> None:
    limits = Limits(
        wall_seconds=_CONVERT_SECONDS,
        cpu_seconds=_CONVERT_SECONDS,
        file_bytes=size_bytes,
        # Use the highest process limit that is allowed. RLIMIT_NPROC counts all of the user's
        # processes and threads, so a desktop session alone could exceed a low limit.
        processes=resource.getrlimit(resource.RLIMIT_NPROC)[1],
    )
    arguments = (
        "convert",
        "-O",
        "raw",
        json_filename(block_node(source, "qcow2")),
        fd_path(target),
    )
    try:
        result = await Sandbox(None).run(QEMU_IMG, arguments, fds=(source, target), limits=limits)
    except FileNotFoundError as error:
        message = f"{error.args[-1]} is not installed: install qemu-utils and util-linux"
        raise BlixardError(Code.FAILED_PRECONDITION, message) from error
    if result.status:
        raise exit_error(QEMU_IMG, result.status, result.stderr.decode("utf-8", "replace"))


def _create_draft(target: Path) -> Path:
    if os.path.lexists(target):
        raise BlixardError(Code.ALREADY_EXISTS, f"{target} already exists", field="to")
    return Path(tempfile.mkdtemp(prefix=f"{target.name}.partial-", dir=target.parent))


def _publish(draft: Path, target: Path) -> list[str]:
    files = sorted(draft.iterdir())
    for file in files:
        with closing_fd(os.open(file, os.O_RDONLY)) as fd:
            os.fsync(fd)
    sync_directory(draft)
    draft.rename(target)
    sync_directory(target.parent)
    return [file.name for file in files]
