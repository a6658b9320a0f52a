"""Imports one image from a stream of bytes."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import TYPE_CHECKING, Self

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.writeback import start_writeback
from blixard.images.formats import containers
from blixard.images.formats.detect import HEADER_BYTES, probe
from blixard.images.importing import resume
from blixard.images.importing.checksums import ImportOptions, check_hashes
from blixard.images.importing.from_file import FileCopy
from blixard.images.importing.partial import PartialFile, no_saved_prefix_error
from blixard.images.importing.prepare import Preparer, detect_source_format
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import RESUMED_BYTES_MIN, ImageFormat, SourceFile

if TYPE_CHECKING:
    from blixard.images.blobs.space import Reservation
    from blixard.images.blobs.stored import StoredImage
    from blixard.images.blobs.usage import StoreSpace
    from blixard.images.blobs.verify import ProgressListener

GROWTH_BYTES = 64 * 2**20
"""How much space an upload of unknown size reserves at a time."""

_log = structlog.get_logger(__name__)

ImageCheck = Callable[[int], Awaitable[None]]
"""Checks an image, given its descriptor; raises BlixardError to reject the image."""


class _State(Enum):
    OPEN = "open"
    COMMITTED = "committed"
    ABORTED = "aborted"


class Upload:
    """An image upload for a single writer, created by `ImageStore.begin`.

    Use an upload as an async context manager. On exit, uncommitted data is deleted, unless
    `options` makes the upload resumable. Data that was rejected is always deleted.

    :param options: if given, the bytes may also be in a format that must be unpacked or converted.
        If None, they must be a raw or qcow2 image, which is stored unchanged.
    """

    def __init__(
        self,
        space: StoreSpace,
        partial: PartialFile,
        reservation: Reservation,
        *,
        size: int | None,
        declared_format: str,
        expected_sha256: str,
        max_virtual_size_bytes: int,
        check_tables: ImageCheck | None,
        preparer: Preparer,
        options: ImportOptions | None,
    ) -> None:
        self._preparer = preparer
        self._options = options
        self._space = space
        self._partial = partial
        self._reservation = reservation
        self._size = size
        self._declared_format = declared_format
        self._expected_sha256 = expected_sha256
        self._max_virtual_size_bytes = max_virtual_size_bytes
        self._check_tables = check_tables
        self._header = b""
        self._state = _State.OPEN
        self._is_cleaned_up = False
        self._is_resumable = options is not None and bool(options.resume_key)
        self._saved_bytes = 0
        self._last_sync_point: tuple[int, str] | None = None

    async def write(self, data: bytes) -> None:
        """Append the next bytes. A write that fails or is cancelled ends the upload.

        :raises BlixardError: INVALID_ARGUMENT if there are more bytes than declared (field
            ``size``), or as soon as the header shows that `commit` would fail (field ``format`` or
            ``source``); RESOURCE_EXHAUSTED if the store is full; FAILED_PRECONDITION if the upload
            has ended.
        """
        self._check_open()
        try:
            await self._write(data)
        except asyncio.CancelledError:
            await self.interrupt()
            raise
        except BaseException:
            # Abort now instead of leaving that to the caller, so that a full disk is freed at once.
            await self.abort()
            raise

    async def _write(self, data: bytes) -> None:
        importer = self._partial.writer
        total = importer.size + len(data)
        if self._size is not None and total > self._size:
            raise invalid(
                "size",
                f"the declared size is {self._size} bytes, but at least {total} bytes were sent",
            )
        self._probe_early(data)
        if total > self._reservation.reserved_bytes:
            needed = total - self._reservation.reserved_bytes
            await self._space.reserve(self._reservation, needed, wanted_bytes=GROWTH_BYTES)
        if len(data) < importer.buffer_free_bytes:
            importer.feed(data)  # only a memory copy, which is cheaper than a thread switch
        else:
            with storage_errors(self._space.root, "write an image", needed_bytes=self._size):
                await in_thread(lambda: importer.feed(data))
        self._reservation.written_bytes = importer.size
        if self._is_resumable and importer.size - self._saved_bytes >= resume.SAVE_INTERVAL_BYTES:
            with storage_errors(self._space.root, "write an image", needed_bytes=self._size):
                await in_thread(self._save_prefix)

    async def resume_upload(
        self, saved_prefix: resume.SavedPrefix, progress: ProgressListener
    ) -> None:
        """Resume an earlier upload by hashing the prefix that is already in the file.

        :raises BlixardError: FAILED_PRECONDITION if the prefix no longer matches `saved_prefix`.
        """
        importer = self._partial.writer
        importer.present_bytes = self._saved_bytes = saved_prefix.size_bytes
        self._reservation.reserved_bytes += saved_prefix.size_bytes
        self._header = bytes(HEADER_BYTES)  # the earlier upload has checked the header
        await self.copy_from(self._partial.fd, progress)
        self._reservation.written_bytes = saved_prefix.size_bytes
        if await in_thread(importer.sync_point) != (saved_prefix.size_bytes, saved_prefix.sha256):
            await self.abort()
            raise no_saved_prefix_error()

    async def copy_from(self, fd: int, progress: ProgressListener | None) -> None:
        """Like `write`, but copy the complete image from an open file.

        :raises BlixardError: FAILED_PRECONDITION, field ``source``, if the file changes meanwhile.
        """
        self._check_open()
        copy = FileCopy(fd, self._partial.writer)
        with storage_errors(self._space.root, "copy an image"):
            while not copy.is_done:
                allocated = await in_thread(lambda: self._step(copy))
                self._reservation.written_bytes = allocated
                if (excess := allocated - self._reservation.reserved_bytes) > 0:
                    # The data takes more space here than on the source's file system.
                    await self._space.reserve(self._reservation, excess, wanted_bytes=GROWTH_BYTES)
                if progress is not None:
                    progress(self._partial.writer.size, copy.size)
            await in_thread(copy.check_unchanged)

    def lend_to_sandbox(self) -> int:
        """Return the empty file's descriptor, for a sandboxed unpacker or qemu-img to fill."""
        return self._partial.make_writable()

    async def reserve_written(self) -> None:
        """Reserve space for the data that the sandboxed program has written so far.

        :raises BlixardError: RESOURCE_EXHAUSTED.
        """
        await in_thread(lambda: start_writeback(self._partial.fd))  # shortens the final fsync
        self._reservation.written_bytes = allocated = self._partial.allocated_bytes
        if (excess := allocated - self._reservation.reserved_bytes) > 0:
            await self._space.reserve(self._reservation, excess, wanted_bytes=GROWTH_BYTES)

    async def hash_written(self, progress: ProgressListener) -> None:
        """Hash the output of the sandboxed program after the program has exited."""

        def take_back() -> int:
            fd = self._partial.make_readable()
            self._partial.writer.present_bytes = os.fstat(fd).st_size
            return fd

        with storage_errors(self._space.root, "store an image"):
            await self.copy_from(await in_thread(take_back), progress)

    async def commit(self) -> StoredImage:
        """Validate the data and add the image to the store. On failure, delete the data.

        :raises BlixardError: INVALID_ARGUMENT for too few bytes (field ``size``), a wrong hash
            (``sha256``) or a rejected image (``format``, ``source``); RESOURCE_EXHAUSTED;
            FAILED_PRECONDITION if the upload has ended; INTERNAL.
        """
        self._check_open()
        try:
            image = await self._publish()
            self._state = _State.COMMITTED
        except asyncio.CancelledError:
            await self.interrupt()
            raise
        finally:
            await self._end()
        return image

    async def abort(self) -> None:
        """Delete the received data. Has no effect after `commit` or another `abort`."""
        if self._state is _State.OPEN:
            await self._end()

    async def interrupt(self) -> None:
        """Like `abort`, but keep the received data if the upload is resumable."""
        if self._state is _State.OPEN:
            await self._end(keep=self._is_resumable)

    async def cancel_unstarted(self) -> None:
        """End the upload before its first write, leaving an earlier upload's saved data intact."""
        self._state = _State.ABORTED
        if not self._is_cleaned_up:
            self._is_cleaned_up = True
            await in_thread(self._partial.discard)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self.interrupt()

    def _check_open(self) -> None:
        if self._state is not _State.OPEN:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the upload is {self._state.value}")

    def _probe_early(self, data: bytes) -> None:
        """Validate the header as soon as it is complete, so that a bad upload fails early."""
        header_bytes = HEADER_BYTES if self._size is None else min(HEADER_BYTES, self._size)
        if len(self._header) >= header_bytes:
            return
        self._header += data[: header_bytes - len(self._header)]
        if len(self._header) < header_bytes:
            return
        if self._options is not None:
            declared_raw = self._declared_format == ImageFormat.RAW
            if (
                containers.recognise(self._header, declared_raw=declared_raw)
                not in containers.STORED
            ):
                return
        if self._size is not None:
            probe(
                self._header,
                self._size,
                declared=self._declared_format,
                max_virtual_size_bytes=self._max_virtual_size_bytes,
            )

    def _step(self, copy: FileCopy) -> int:
        copy.step()
        return self._partial.allocated_bytes

    async def _publish(self) -> StoredImage:
        partial = self._partial
        received_bytes = partial.writer.size
        if self._size is not None and received_bytes < self._size:
            raise invalid(
                "size",
                f"the declared size is {self._size} bytes, but only {received_bytes} bytes were "
                "received",
            )

        with storage_errors(self._space.root, "store an image", needed_bytes=received_bytes):
            # Record the resume point before `finish`, which may write a final partial block. An
            # upload can resume only at a block boundary.
            if self._is_resumable:
                self._last_sync_point = await in_thread(partial.writer.sync_point)
            sha256 = await in_thread(partial.writer.finish)
            source = SourceFile(sha256=sha256, sha512=partial.writer.sha512)
            options, form = self._options, containers.SourceFormat.RAW
            if options is not None:
                form = await in_thread(
                    lambda: detect_source_format(partial.fd, self._declared_format)
                )
            check_hashes(source, self._expected_sha256, options.sha512 if options else "")
            if options is not None and form not in containers.STORED:
                image, layers = await self._preparer.prepare(
                    await in_thread(partial.make_readable),
                    self._declared_format,
                    options.progress,
                    release_source=self._end,
                )
                return replace(image, source=replace(source, form=layers))
            image = await in_thread(
                lambda: partial.describe(
                    sha256,
                    declared_format=self._declared_format,
                    max_virtual_size_bytes=self._max_virtual_size_bytes,
                )
            )
            if image.format is ImageFormat.QCOW2 and self._check_tables is not None:
                await self._check_tables(await in_thread(partial.make_readable))
            image = await in_thread(lambda: partial.publish(image))
            return replace(image, source=source) if source.sha512 else image

    def _save_prefix(self) -> bool:
        """Save the received data for resuming; return False if there is too little to save."""
        assert self._options is not None
        size, sha256 = self._last_sync_point or self._partial.writer.sync_point()
        if size < RESUMED_BYTES_MIN:
            return False
        etag = self._options.etag
        prefix = resume.SavedPrefix(
            size_bytes=size, sha256=sha256, total_bytes=self._size, etag=etag
        )
        self._partial.save_prefix(prefix)
        self._saved_bytes = size
        return True

    async def _end(self, *, keep: bool = False) -> None:
        if self._state is _State.OPEN:
            self._state = _State.ABORTED
        self._space.release(self._reservation)
        if self._is_cleaned_up:
            return
        self._is_cleaned_up = True

        def clean_up() -> None:
            is_kept = False
            try:
                is_kept = keep and self._save_prefix()
            except OSError as error:  # do not hide the error that interrupted the upload
                _log.warning("failed to save a partially uploaded image: %s", error)
            try:
                if not is_kept:
                    self._partial.drop_prefix()
            finally:
                self._partial.discard()

        with storage_errors(self._space.root, "remove a partial image"):
            await in_thread(clean_up)
