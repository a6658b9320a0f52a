"""Implements the content-addressed image store: sparse files named after their SHA-256.

An image's metadata is read from the file's header, so there is no second record that could disagree
with the file. An image is added atomically, and its content never changes. An image's manifest
lists the digests of the image's chunks.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.fileio.sync import sync_directory
from blixard.images.blobs import incoming_files, manifests
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.layout import Layout, check_sha256, set_marker
from blixard.images.blobs.locks import ImageLocks
from blixard.images.blobs.space import Reservation
from blixard.images.blobs.stored import StoredImage, read
from blixard.images.blobs.usage import StoreSpace
from blixard.images.blobs.verify import (
    HashStep,
    ProgressListener,
    last_verified,
    record_result,
    unthrottled_step,
    verify_file,
)
from blixard.images.formats import containers
from blixard.images.formats.detect import MAX_VIRTUAL_SIZE_BYTES, parse_declared_format
from blixard.images.formats.manifest import HashKind
from blixard.images.importing.checksums import ImportOptions, check_hashes, hash_file
from blixard.images.importing.compare import VerifyOnlyUpload
from blixard.images.importing.from_file import check_unchanged, precheck
from blixard.images.importing.partial import PartialFile, remove_stale
from blixard.images.importing.prepare import Preparer, detect_source_format
from blixard.images.importing.resume import ResumeState, SavedPrefix
from blixard.images.importing.upload import ImageCheck, Upload
from blixard.model.errors import BlixardError, Code, invalid

_log = structlog.get_logger(__name__)


class ImageStore:
    """The images of one node.

    :param root: the store's directory, created by `open`.
    :param max_bytes: the limit on the disk usage of all images, or None for no limit.
    :param max_virtual_size_bytes: the maximum virtual disk size of an imported image.
    :param check_tables: checks a qcow2 image, given its descriptor, before the image is stored, and
        raises BlixardError to reject it. If None, only the header is checked.
    :param manifest_kind: the hash algorithm for the manifest of a new import.
    """

    def __init__(
        self,
        root: Path,
        *,
        max_bytes: int | None = None,
        max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
        check_tables: ImageCheck | None = None,
        manifest_kind: HashKind = HashKind.SHA256,
    ) -> None:
        self._manifest_kind = manifest_kind
        self.root = root
        self._check_tables = check_tables
        self._max_virtual_size_bytes = max_virtual_size_bytes
        self._layout = Layout(root)
        self._space = StoreSpace(self._layout, max_bytes)
        self._locks = ImageLocks(root)
        self._preparer = Preparer(
            root,
            lambda declared: self._new_upload(None, 0, declared, "", None),
            max_virtual_size_bytes=max_virtual_size_bytes,
        )

    async def open(self) -> None:
        """Create the directories and remove leftover files. Call this before any other method.

        Leftovers are the files of killed imports, the files of transfers that were abandoned long
        ago, and manifests whose image no longer exists.

        :raises BlixardError: INTERNAL if the directory cannot be used.
        """

        def prepare() -> None:
            self._layout.create_directories()
            remove_stale(self._layout.partial)
            incoming_files.remove_expired(self._layout, time.time())
            manifests.remove_orphans(self._layout)

        with storage_errors(self.root, "open the image store"):
            await in_thread(prepare)

    async def begin(
        self,
        *,
        size: int | None,
        declared_format: str = "",
        expected_sha256: str = "",
        options: ImportOptions | None = None,
    ) -> Upload | VerifyOnlyUpload:
        """Start an upload. If the expected image is already stored, the bytes are only hashed.

        :param size: the expected number of bytes, or None if unknown.
        :param declared_format: ``raw``, ``qcow2``, or ``""`` to detect the format.
        :param expected_sha256: the content's hash, or ``""`` to accept any content.
        :param options: if given, the source may need unpacking or conversion. The expected hash
            then applies to the source, and the declared format to the resulting image.
        :raises BlixardError: INVALID_ARGUMENT; RESOURCE_EXHAUSTED if the image does not fit.
        """
        if size is not None and size < 0:
            raise invalid("size", f"the size must not be negative: {size} bytes")
        return await self._begin(size, size or 0, declared_format, expected_sha256, options)

    async def import_fd(
        self,
        fd: int,
        *,
        declared_format: str = "",
        expected_sha256: str = "",
        progress: ProgressListener | None = None,
        options: ImportOptions | None = None,
    ) -> StoredImage:
        """Copy an open regular file into the store.

        :param fd: remains owned by the caller; the file position changes.
        :raises BlixardError: as `begin` and `Upload.commit` do; FAILED_PRECONDITION, field
            ``source``, when the file changed while it was read.
        """
        with storage_errors(self.root, "read the image source"):
            needed = await in_thread(
                lambda: precheck(
                    fd,
                    declared_format,
                    max_virtual_size_bytes=self._max_virtual_size_bytes,
                    any_format=options is not None,
                )
            )
            if options is not None and await in_thread(
                lambda: _can_read_in_place(fd, declared_format)
            ):
                return await self._prepare(fd, declared_format, expected_sha256, options)
        upload = await self._begin(None, needed, declared_format, expected_sha256, options)
        async with upload:
            await upload.copy_from(fd, progress)
            return await upload.commit()

    async def saved_prefix(self, key: str) -> SavedPrefix | None:
        """Describe the data that an interrupted import saved under its `resume_key`, if any."""
        with storage_errors(self.root, "look up an interrupted import"):
            return await in_thread(ResumeState(self._layout, key).load)

    async def is_archive(self, sha256: str) -> bool:
        """Return whether an image is a tar or zip archive that was imported as a raw disk."""
        return (
            await in_thread(lambda: _stored_source_format(self.path(sha256), ""))
            in containers.ARCHIVES
        )

    def path(self, sha256: str) -> Path:
        """Return the path of an image, which need not exist. Use `hold` to access the file.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self._layout.image(sha256)

    async def get(self, sha256: str) -> StoredImage | None:
        """Return an image's metadata, or None if the image is absent or marked as damaged.

        :raises BlixardError: INTERNAL if the stored file's header turns out to be damaged.
        """
        path, damage_marker = self.path(sha256), self._layout.damage_marker(sha256)
        with storage_errors(self.root, f"read image {sha256}"):
            return await in_thread(
                lambda: None if damage_marker.exists() else read(self._layout, path)
            )

    async def verify(
        self, sha256: str, *, progress: ProgressListener | None = None, step: HashStep | None = None
    ) -> str:
        """Read and hash an image; return a description of the problem, or '' if it is intact.

        A corrupt or unreadable image is marked as damaged, so that `hold` refuses the image and
        `get` returns None. The mark is removed when an import of the same content repairs the
        image, or when a later verification succeeds. Guests whose disks already use the image as a
        backing file keep running.

        :param step: reads the next slice, like `FileHasher.step`. The default is not rate-limited.
        :raises BlixardError: INTERNAL if the damage marker cannot be written.
        """
        path, damage_marker = self.path(sha256), self._layout.damage_marker(sha256)
        with storage_errors(self.root, f"verify image {sha256}"):
            try:
                fd = await in_thread(
                    lambda: os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC),
                    undo=os.close,
                )
            except FileNotFoundError:
                return "its file is missing"
            async with closing_in_thread(fd):
                problem = await verify_file(fd, sha256, progress, step or unthrottled_step)
                stamp = self._layout.verified_stamp(sha256)
                await in_thread(lambda: record_result(fd, path, damage_marker, stamp, problem))
        if problem:
            _log.error("image %s is damaged: %s", sha256, problem)
        return problem

    async def _is_usable(self, sha256: str) -> bool:
        """Return whether an image exists, is not marked as damaged, and has a valid header."""
        try:
            return await self.get(sha256) is not None
        except BlixardError:
            return False

    async def is_intact(self, sha256: str) -> bool:
        """Return whether an image exists and is not marked as damaged. The file is not read."""
        path, damage_marker = self.path(sha256), self._layout.damage_marker(sha256)
        with storage_errors(self.root, f"look up image {sha256}"):
            return await in_thread(lambda: path.exists() and not damage_marker.exists())

    async def last_verified(self) -> dict[str, float]:
        """Return the time of each image's last verification, in Unix seconds.

        For an image that was never verified, return the time at which it was stored.
        """
        with storage_errors(self.root, "list the images"):
            return await in_thread(lambda: last_verified(self._layout))

    async def list(self) -> tuple[StoredImage, ...]:
        """Return all images, ordered by hash. An image with a bad header is logged and omitted."""
        with storage_errors(self.root, "list the images"):
            return await in_thread(lambda: _read_all(self._layout))

    async def delete(self, sha256: str) -> bool:
        """Remove an image; return False if the image did not exist.

        :raises BlixardError: FAILED_PRECONDITION if the image is in use (see `hold`).
        """
        async with self.claim(sha256) as remove:
            return await remove()

    @asynccontextmanager
    async def claim(self, sha256: str) -> AsyncIterator[Callable[[], Awaitable[bool]]]:
        """Lock an image exclusively, and yield a function that deletes the image.

        The lock lets the caller decide whether to delete the image while nothing else can use it.

        Callers of `hold` wait until the claim is released. The yielded function returns False if
        the image does not exist.

        :raises BlixardError: FAILED_PRECONDITION if `hold` or another `claim` has locked the image.
        """
        path = self.path(sha256)
        async with self._locks.claim(path) as exists:

            async def remove() -> bool:
                if exists:
                    with storage_errors(self.root, f"delete image {sha256}"):
                        await in_thread(lambda: _remove(self._layout, path))
                return exists

            yield remove

    @asynccontextmanager
    async def hold(self, sha256: str) -> AsyncIterator[Path]:
        """Protect an image from deletion, e.g. while a disk is created from it; yield its path.

        :raises BlixardError: NOT_FOUND if the image does not exist; FAILED_PRECONDITION if the
            image is marked as damaged.
        """
        path, damage_marker = self.path(sha256), self._layout.damage_marker(sha256)
        await create_if_empty_base(path)
        async with self._locks.hold(path):
            if await in_thread(damage_marker.exists):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"image {sha256} is damaged: import the same file again to replace it",
                )
            yield path

    async def expire(self) -> None:
        """Remove the files of transfers and imports that were abandoned long ago.

        :raises BlixardError: INTERNAL when the disk fails.
        """
        with storage_errors(self.root, "remove expired partial images"):
            await in_thread(lambda: incoming_files.remove_expired(self._layout, time.time()))

    async def usage(self) -> tuple[int, int]:
        """Return the bytes that images use and the bytes still available to images.

        :raises BlixardError: INTERNAL if the file system cannot be queried.
        """
        return await self._space.usage()

    async def _begin(
        self,
        size: int | None,
        needed_bytes: int,
        declared_format: str,
        expected_sha256: str,
        options: ImportOptions | None,
    ) -> Upload | VerifyOnlyUpload:
        parse_declared_format(declared_format)
        if expected_sha256:
            check_sha256(expected_sha256)
        can_verify_only = options is None or not (options.sha512 or options.saved_prefix)
        if can_verify_only and expected_sha256 and await self._is_usable(expected_sha256):
            # The stored image may be an archive that an older Blixard version stored as a raw disk.
            # Such an image cannot be reused if this import has to unpack the archive.
            form = await in_thread(
                lambda: _stored_source_format(self.path(expected_sha256), declared_format)
            )
            if options is None or form in containers.STORED:
                return VerifyOnlyUpload(
                    expected_sha256, self.get, size=size, declared_format=declared_format
                )
        return await self._new_upload(size, needed_bytes, declared_format, expected_sha256, options)

    async def _new_upload(
        self,
        size: int | None,
        needed_bytes: int,
        declared_format: str,
        expected_sha256: str,
        import_options: ImportOptions | None,
    ) -> Upload:
        options = import_options or ImportOptions()
        resume_state = ResumeState(self._layout, options.resume_key) if options.resume_key else None
        with storage_errors(self.root, "create a file", needed_bytes=size):
            partial = await in_thread(
                lambda: PartialFile(
                    self._layout,
                    with_sha512=bool(options.sha512),
                    kind=self._manifest_kind,
                    resume_state=resume_state,
                    saved_prefix=options.saved_prefix,
                ),
                undo=PartialFile.discard,
            )
        reservation = Reservation()
        upload = Upload(
            self._space,
            partial,
            reservation,
            size=size,
            declared_format=declared_format,
            expected_sha256=expected_sha256,
            max_virtual_size_bytes=self._max_virtual_size_bytes,
            check_tables=self._check_tables,
            preparer=self._preparer,
            options=import_options,
        )
        try:
            resumed_bytes = 0 if options.saved_prefix is None else options.saved_prefix.size_bytes
            await self._space.reserve(reservation, max(0, needed_bytes - resumed_bytes))
            if options.saved_prefix is not None:
                await upload.resume_upload(
                    options.saved_prefix,
                    lambda done, _: options.progress("resuming", done, resumed_bytes),
                )
        except BaseException:
            self._space.release(reservation)
            await upload.cancel_unstarted()
            raise
        return upload

    async def _prepare(
        self, fd: int, declared_format: str, expected_sha256: str, options: ImportOptions
    ) -> StoredImage:
        """Unpack or convert a source without copying it first, and hash the source concurrently."""
        before = os.fstat(fd)
        work = hash_file(fd, with_sha512=bool(options.sha512))
        hashing = spawn(work, name="hash an image's source", on_failure=lambda _: None)

        async def check() -> None:
            check_hashes(await hashing, expected_sha256, options.sha512)
            check_unchanged(fd, before)

        try:
            try:
                image, layers = await self._preparer.prepare(
                    fd, declared_format, options.progress, release_source=check
                )
            except BlixardError:
                await check()  # a wrong or modified source is the more useful error to report
                raise
            return replace(image, source=replace(await hashing, form=layers))
        finally:
            await cancel_and_wait(hashing)


def _can_read_in_place(fd: int, declared_format: str) -> bool:
    """Return whether a source can be unpacked or converted without being copied first.

    qemu-img reopens the file as the sandbox user, so its input has to be world-readable.
    """
    form = detect_source_format(fd, declared_format)
    if form in containers.CONVERTED or form is containers.SourceFormat.TAR:
        return bool(os.fstat(fd).st_mode & stat.S_IROTH)
    return form not in containers.STORED


def _stored_source_format(path: Path, declared_format: str) -> containers.SourceFormat | None:
    """Return the format that an import would detect in a stored file, or None for a non-disk."""
    try:
        with path.open("rb") as file:
            return detect_source_format(file.fileno(), declared_format)
    except (BlixardError, OSError):
        return None


def _remove(layout: Layout, path: Path) -> None:
    path.unlink(missing_ok=True)  # The file may have been moved to the trash.
    sync_directory(path.parent)
    set_marker(layout.damage_marker(path.name), False)
    layout.verified_stamp(path.name).unlink(missing_ok=True)
    manifests.remove(layout, path.name)


def _read_all(layout: Layout) -> tuple[StoredImage, ...]:
    """Return all images, ordered by hash. An image with a bad header is logged and omitted.

    Blocking; raises OSError.
    """
    images = []
    for path in layout.find_images():
        try:
            image = read(layout, path)
        except BlixardError as error:
            _log.error("omitting an unreadable image from the list: %s", error)
            continue
        if image is not None:
            images.append(image)
    return tuple(images)
