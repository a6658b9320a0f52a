"""Turns a compressed, archived or foreign disk file into a stored image.

Each step (unpack, convert) runs a sandboxed program that writes one new file, after which the
step's input file is deleted. An import therefore needs space for at most the image and one copy.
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
from blixard.images.formats.containers import Form
from blixard.images.formats.detect import HEADER_BYTES
from blixard.images.importing.checksums import StepProgress
from blixard.images.importing.convert import Disk, convert
from blixard.images.importing.unpack import Unpacked, unpack
from blixard.model.errors import invalid
from blixard.model.sizes import format_bytes
from blixard.security.sandbox import Limits, image_sandbox

T = TypeVar("T")

CONCURRENCY = 2
GROWTH_MAX = 1000
GROWN_BYTES_FREE = 8 << 30
"""Output is limited to `GROWTH_MAX` times the source size or this size, whichever is larger."""

_LOOK_SECONDS = 0.1


class Target(Protocol):
    """An empty upload that a sandboxed program writes to. `Upload` documents the methods."""

    def lend(self) -> int: ...
    async def account(self) -> None: ...
    async def take_written(self, progress: Callable[[int, int | None], None]) -> None: ...
    async def commit(self) -> StoredImage: ...
    async def abort(self) -> None: ...


def form_of(fd: int, declared_format: str) -> Form:
    """Return an open file's format. Blocking. :raises BlixardError: as `forms.recognise` does."""
    declared_raw = declared_format == Form.RAW
    form = containers.recognise(os.pread(fd, HEADER_BYTES, 0), declared_raw=declared_raw)
    if form is Form.RAW and not declared_raw and _is_fixed_vhd(fd):
        return Form.VHD
    return form


def _is_fixed_vhd(fd: int) -> bool:
    size = os.fstat(fd).st_size
    last = os.pread(fd, foreign.SECTOR_BYTES, max(0, size - foreign.SECTOR_BYTES))
    return foreign.is_fixed_vhd(last, size)


class Preparer:
    """Unpacks and converts files for one store, at most `CONCURRENCY` at a time.

    :param blank: creates an empty upload in the store for an image of the declared format.
    """

    def __init__(
        self,
        root: Path,
        blank: Callable[[str], Awaitable[AbstractAsyncContextManager[Target]]],
        *,
        max_virtual_size_bytes: int,
    ) -> None:
        self._root = root
        self._blank = blank
        self._max_virtual_size_bytes = max_virtual_size_bytes
        self._turns = asyncio.Semaphore(CONCURRENCY)

    async def prepare(
        self,
        fd: int,
        declared_format: str,
        progress: StepProgress,
        *,
        done_with: Callable[[], Awaitable[None]],
    ) -> tuple[StoredImage, str]:
        """Store the disk contained in an open file.

        :param done_with: awaited when the source is no longer needed, before the image is stored.
            The callback may delete the source, or raise to reject it.
        :returns: the image, and a description of the source's formats, such as "qcow2 in xz".
        :raises BlixardError: INVALID_ARGUMENT, field ``source`` or ``format``; as `Upload.commit`.
        """
        size = os.fstat(fd).st_size
        limits = _limits(size)
        async with self._turns, AsyncExitStack() as files:
            with storage_errors(self._root, "unpack an image"), _within(limits, size):
                form = await in_thread(lambda: form_of(fd, declared_format))
                target = await files.enter_async_context(await self._blank(declared_format))
                unpacked, disk_fd = Unpacked(), fd
                if form not in containers.CONVERTED:
                    unpacked = await _unpack(fd, form, target, declared_format, limits, progress)
                    if unpacked.place is None:
                        await done_with()
                        disk_fd, done_with = target.lend(), target.abort
                disk = await in_thread(lambda: _disk(disk_fd, unpacked.place, declared_format))
                if disk.form in containers.CONVERTED:
                    if disk_fd != fd:
                        target = await files.enter_async_context(await self._blank(declared_format))
                    await self._convert(disk, target, limits, progress)
                    await done_with()
            await target.take_written(lambda done, total: progress("hashing", done, total or 0))
            return await target.commit(), " in ".join((disk.form, *reversed(unpacked.layers)))

    async def _convert(
        self, disk: Disk, target: Target, limits: Limits, progress: StepProgress
    ) -> None:
        progress("converting", 0, disk.size)
        work = convert(
            image_sandbox(),
            disk,
            target.lend(),
            limits=limits,
            max_virtual_size_bytes=self._max_virtual_size_bytes,
            progress=lambda done: progress("converting", done, disk.size),
        )
        await _watched(work, target.account)


async def unpack_to_tar(
    source: int, form: Form, target: int, look: Callable[[], Awaitable[None]]
) -> None:
    """Write a compressed tar archive or a zip archive into an empty file as a plain tar archive.

    :param look: awaited periodically during the work; raises to stop the work.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``.
    :raises OSError: if a file cannot be read or written.
    """
    size = os.fstat(source).st_size
    limits = _limits(size)
    with _within(limits, size, "unpack it manually"):
        sandbox = image_sandbox()
        work = unpack(sandbox, source, form, target, declared_raw=False, limits=limits, as_tar=True)
        await _watched(work, look)


async def _unpack(
    fd: int,
    form: Form,
    target: Target,
    declared_format: str,
    limits: Limits,
    progress: StepProgress,
) -> Unpacked:
    size = os.fstat(fd).st_size
    os.lseek(fd, 0, os.SEEK_SET)

    async def look() -> None:
        progress("unpacking", min(os.lseek(fd, 0, os.SEEK_CUR), size), size)
        await target.account()

    await look()
    is_raw = declared_format == Form.RAW
    work = unpack(image_sandbox(), fd, form, target.lend(), declared_raw=is_raw, limits=limits)
    return await _watched(work, look)


def _disk(fd: int, place: tuple[int, int] | None, declared_format: str) -> Disk:
    """Describe the disk at `place` (offset, length) in a file; None means the entire file."""
    offset, size = place or (0, os.fstat(fd).st_size)
    form = containers.recognise(os.pread(fd, HEADER_BYTES, offset), declared_raw=True)
    if form in containers.CONVERTED and declared_format == Form.RAW:
        raise invalid(
            "format",
            f"the declared format is raw, but the content is a {form.name} disk, which is stored "
            "as qcow2: omit the format",
        )
    if place is not None and form not in containers.CONVERTED:
        raise invalid("source", "the archive changed while it was being read")
    if form is Form.RAW and declared_format != Form.RAW and _is_fixed_vhd(fd):
        return Disk(fd=fd, form=Form.VHD, size=size - foreign.SECTOR_BYTES, is_bare=True)
    return Disk(fd=fd, form=form, size=size, offset=offset)


def _limits(size: int) -> Limits:
    """Return the sandbox limits for a file of `size` bytes. CPU time is 600 s plus 1 s per MiB."""
    seconds = 600 + (size >> 20)
    return Limits(
        cpu_seconds=seconds,
        wall_seconds=6 * seconds,
        memory_bytes=3 << 30,  # decompressing zstd --long=31 needs 2 GiB
        file_bytes=max(GROWN_BYTES_FREE, GROWTH_MAX * size),
    )


@contextmanager
def _within(
    limits: Limits, size: int, by_hand: str = "convert it to raw or qcow2 manually"
) -> Iterator[None]:
    """Translate an exceeded time or file size limit into an INVALID_ARGUMENT error."""
    remedy = f"if you trust the file, {by_hand}, and import the result"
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


async def _watched(work: Coroutine[Any, Any, T], look: Callable[[], Awaitable[None]]) -> T:
    """Run `work` and return its result. Await `look` periodically; cancel `work` if it raises."""
    task = spawn(work, name="prepare an image", on_failure=lambda _: None)  # raised below
    try:
        while not (await asyncio.wait({task}, timeout=_LOOK_SECONDS))[0]:
            await look()
        result = await task
        await look()
        return result
    finally:
        await cancel_and_wait(task)
