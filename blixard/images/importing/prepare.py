"""Turns a compressed or archived disk, or another hypervisor's disk, into a stored image.

Each step (unpack, convert) runs a sandboxed program that writes one new file, after which the
step's input file is deleted. An import therefore needs space for at most two files at a time.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any, Protocol, TypeVar

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats import containers, foreign
from blixard.images.formats.containers import SourceFormat
from blixard.images.formats.detect import HEADER_BYTES
from blixard.images.importing.checksums import StepProgress
from blixard.images.importing.convert import SourceDisk, convert
from blixard.images.importing.unpack import UnpackResult, unpack
from blixard.model.errors import invalid
from blixard.model.syntax.sizes import format_bytes
from blixard.security.sandbox import Limits, image_sandbox

T = TypeVar("T")

CONCURRENCY = 2
EXPANSION_RATIO_MAX = 1000
OUTPUT_LIMIT_BYTES_MIN = 8 << 30
"""A source may expand to this size, or to `EXPANSION_RATIO_MAX` times its size if that is more."""

_POLL_SECONDS = 0.1


class Target(Protocol):
    """An empty upload that a sandboxed program writes to. `Upload` documents the methods."""

    def lend_to_sandbox(self) -> int: ...
    async def reserve_written(self) -> None: ...
    async def hash_written(self, progress: Callable[[int, int | None], None]) -> None: ...
    async def commit(self) -> StoredImage: ...
    async def abort(self) -> None: ...


def detect_source_format(fd: int, declared_format: str) -> SourceFormat:
    """Return an open file's format. Blocking.

    :raises BlixardError: INVALID_ARGUMENT if the content is known not to be a usable disk.
    """
    declared_raw = declared_format == SourceFormat.RAW
    form = containers.recognise(os.pread(fd, HEADER_BYTES, 0), declared_raw=declared_raw)
    if form is SourceFormat.RAW and not declared_raw and _is_fixed_vhd(fd):
        return SourceFormat.VHD
    return form


def _is_fixed_vhd(fd: int) -> bool:
    size = os.fstat(fd).st_size
    last = os.pread(fd, foreign.SECTOR_BYTES, max(0, size - foreign.SECTOR_BYTES))
    return foreign.is_fixed_vhd(last, size)


class Preparer:
    """Unpacks and converts files for one store, at most `CONCURRENCY` at a time.

    :param new_upload: creates an empty upload in the store for an image of the declared format.
    """

    def __init__(
        self,
        root: Path,
        new_upload: Callable[[str], Awaitable[AbstractAsyncContextManager[Target]]],
        *,
        max_virtual_size_bytes: int,
    ) -> None:
        self._root = root
        self._new_upload = new_upload
        self._max_virtual_size_bytes = max_virtual_size_bytes
        self._slots = asyncio.Semaphore(CONCURRENCY)

    async def prepare(
        self,
        fd: int,
        declared_format: str,
        progress: StepProgress,
        *,
        release_source: Callable[[], Awaitable[None]],
    ) -> tuple[StoredImage, str]:
        """Store the disk contained in an open file.

        :param release_source: awaited when the source is no longer needed, before the image is
            stored. The callback may delete the source, or raise to reject it.
        :returns: the image, and a description of the source's formats, such as "qcow2 in xz".
        :raises BlixardError: INVALID_ARGUMENT if the source cannot be unpacked or converted (field
            ``source``) or the disk does not have the declared format (field ``format``). The errors
            of `Upload.commit` are raised too.
        """
        size = os.fstat(fd).st_size
        limits = _sandbox_limits(size)
        async with self._slots, AsyncExitStack() as files:
            with (
                storage_errors(self._root, "unpack an image"),
                _translate_limit_errors(limits, size),
            ):
                form = await in_thread(lambda: detect_source_format(fd, declared_format))
                target = await files.enter_async_context(await self._new_upload(declared_format))
                unpacked, disk_fd = UnpackResult(), fd
                if form not in containers.CONVERTED:
                    unpacked = await _unpack(fd, form, target, declared_format, limits, progress)
                    if unpacked.place is None:
                        await release_source()
                        disk_fd, release_source = target.lend_to_sandbox(), target.abort
                disk = await in_thread(
                    lambda: _describe_disk(disk_fd, unpacked.place, declared_format)
                )
                if disk.form in containers.CONVERTED:
                    if disk_fd != fd:
                        target = await files.enter_async_context(
                            await self._new_upload(declared_format)
                        )
                    await self._convert(disk, target, limits, progress)
                    await release_source()
            await target.hash_written(lambda done, total: progress("hashing", done, total or 0))
            return await target.commit(), " in ".join((disk.form, *reversed(unpacked.layers)))

    async def _convert(
        self, disk: SourceDisk, target: Target, limits: Limits, progress: StepProgress
    ) -> None:
        progress("converting", 0, disk.size)
        work = convert(
            image_sandbox(),
            disk,
            target.lend_to_sandbox(),
            limits=limits,
            max_virtual_size_bytes=self._max_virtual_size_bytes,
            progress=lambda done: progress("converting", done, disk.size),
        )
        await _run_with_polling(work, target.reserve_written)


async def unpack_to_tar(
    source: int, form: SourceFormat, target: int, on_poll: Callable[[], Awaitable[None]]
) -> None:
    """Write a compressed tar archive or a zip archive into an empty file as a plain tar archive.

    :param on_poll: awaited periodically during the work; may raise an exception to stop the work.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``.
    :raises OSError: if a file cannot be read or written.
    """
    size = os.fstat(source).st_size
    limits = _sandbox_limits(size)
    with _translate_limit_errors(limits, size, "unpack it manually"):
        sandbox = image_sandbox()
        work = unpack(sandbox, source, form, target, declared_raw=False, limits=limits, as_tar=True)
        await _run_with_polling(work, on_poll)


async def _unpack(
    fd: int,
    form: SourceFormat,
    target: Target,
    declared_format: str,
    limits: Limits,
    progress: StepProgress,
) -> UnpackResult:
    size = os.fstat(fd).st_size
    os.lseek(fd, 0, os.SEEK_SET)

    async def on_poll() -> None:
        progress("unpacking", min(os.lseek(fd, 0, os.SEEK_CUR), size), size)
        await target.reserve_written()

    await on_poll()
    is_raw = declared_format == SourceFormat.RAW
    work = unpack(
        image_sandbox(), fd, form, target.lend_to_sandbox(), declared_raw=is_raw, limits=limits
    )
    return await _run_with_polling(work, on_poll)


def _describe_disk(fd: int, extent: tuple[int, int] | None, declared_format: str) -> SourceDisk:
    """Describe the disk at `extent` (offset, length) in a file; None means the entire file."""
    offset, size = extent or (0, os.fstat(fd).st_size)
    form = containers.recognise(os.pread(fd, HEADER_BYTES, offset), declared_raw=True)
    if form in containers.CONVERTED and declared_format == SourceFormat.RAW:
        raise invalid(
            "format",
            f"the declared format is raw, but the content is a {form.name} disk, which is stored "
            "as qcow2: omit the format",
        )
    if extent is not None and form not in containers.CONVERTED:
        raise invalid("source", "the archive changed while it was being read")
    if form is SourceFormat.RAW and declared_format != SourceFormat.RAW and _is_fixed_vhd(fd):
        return SourceDisk(
            fd=fd, form=SourceFormat.VHD, size=size - foreign.SECTOR_BYTES, is_raw_content=True
        )
    return SourceDisk(fd=fd, form=form, size=size, offset=offset)


def _sandbox_limits(size: int) -> Limits:
    """Return the sandbox limits for a file of `size` bytes. CPU time is 600 s plus 1 s per MiB."""
    seconds = 600 + (size >> 20)
    return Limits(
        cpu_seconds=seconds,
        wall_seconds=6 * seconds,
        memory_bytes=3 << 30,  # decompressing zstd --long=31 needs 2 GiB
        file_bytes=max(OUTPUT_LIMIT_BYTES_MIN, EXPANSION_RATIO_MAX * size),
    )


@contextmanager
def _translate_limit_errors(
    limits: Limits, size: int, manual_step: str = "convert it to raw or qcow2 manually"
) -> Iterator[None]:
    """Translate an exceeded time or file size limit into an INVALID_ARGUMENT error."""
    remedy = f"if you trust the file, {manual_step}, and import the result"
    try:
        yield
    except TimeoutError as error:
        raise invalid("source", f"the file takes too long to unpack: {remedy}") from error
    except OSError as error:
        if error.errno != errno.EFBIG:
            raise
        raise invalid(
            "source",
            f"the file of {format_bytes(size)} unpacks to more than "
            f"{format_bytes(limits.file_bytes)}, the limit for its size: {remedy}",
        ) from error


async def _run_with_polling(
    work: Coroutine[Any, Any, T], on_poll: Callable[[], Awaitable[None]]
) -> T:
    """Run `work` and return its result.

    `on_poll` is awaited periodically. If `on_poll` raises, `work` is cancelled.
    """
    task = spawn(work, name="prepare an image", on_failure=lambda _: None)  # awaited below
    try:
        while not (await asyncio.wait({task}, timeout=_POLL_SECONDS))[0]:
            await on_poll()
        result = await task
        await on_poll()
        return result
    finally:
        await cancel_and_wait(task)
