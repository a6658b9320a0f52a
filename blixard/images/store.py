"""The content-addressed store: sparse image files under the SHA-256 of their content.

The file is all there is to an image: its facts are read back from its header, so there is no
second record that could disagree. An image appears whole or not at all, and is never changed.
"""

from __future__ import annotations

import asyncio
import logging
import os
import stat
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.images import forms, manifests, resuming
from blixard.images.comparing import Comparison
from blixard.images.copying import check_unchanged, precheck
from blixard.images.failures import storage_errors
from blixard.images.formats import MAX_VIRTUAL_SIZE_BYTES, parse_declared_format
from blixard.images.holding import Holds
from blixard.images.keeping import Keeping, Kept
from blixard.images.layout import Layout, check_sha256, set_mark, sync_directory
from blixard.images.manifest import Kind
from blixard.images.partial import PartialFile, remove_stale
from blixard.images.preparing import Preparer, form_of
from blixard.images.published import Published, check_hashes, hashed
from blixard.images.room import Room
from blixard.images.space import Reservation
from blixard.images.stored import StoredImage, read, read_all
from blixard.images.upload import Examine, Upload
from blixard.images.verifying import Progress, Step, at_once, last_verified, note, rehashed
from blixard.model.errors import BlixardError, Code, invalid

_log = logging.getLogger(__name__)


class ImageStore:
    """The images of one node.

    :param root: the store's directory, created by `open`.
    :param max_bytes: what all images may take on disk, or None for as much as fits.
    :param max_virtual_size_bytes: the largest disk that an image taken in may describe.
    :param examine: looks into a qcow2 image by its descriptor before it is stored, and raises
        BlixardError to refuse it; or None to be content with its header.
    :param manifest_kind: says which kind of manifest an image gets that is imported now.
    """

    def __init__(
        self,
        root: Path,
        *,
        max_bytes: int | None = None,
        max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
        examine: Examine | None = None,
        manifest_kind: Callable[[], Kind] = lambda: Kind.SHA256,
    ) -> None:
        self._manifest_kind = manifest_kind
        self.root = root
        self._examine = examine
        self._max_virtual_size_bytes = max_virtual_size_bytes
        self._layout = Layout(root)
        self._room = Room(self._layout, max_bytes)
        self._holds = Holds(root)
        self._preparer = Preparer(
            root,
            lambda declared: self._upload(None, 0, declared, "", None),
            max_virtual_size_bytes=max_virtual_size_bytes,
        )

    async def open(self) -> None:
        """Create the directories and remove what nobody needs any more; before anything else.

        That is what killed imports left, and what began to arrive from other nodes long ago.

        :raises BlixardError: INTERNAL when the directory cannot be used.
        """

        def prepare() -> None:
            self._layout.make()
            remove_stale(self._layout.partial)
            resuming.remove_old(self._layout, time.time())
            manifests.remove_orphans(self._layout)

        with storage_errors(self.root, "open the image store"):
            await in_thread(prepare)

    async def begin(
        self,
        *,
        size: int | None,
        declared_format: str = "",
        expected_sha256: str = "",
        published: Published | None = None,
    ) -> Upload | Comparison:
        """Start an upload; where an image of the expected hash is here, it is only compared.

        :param size: the bytes to come, or None when that is not known.
        :param declared_format: ``raw``, ``qcow2``, or ``""`` to go by the content.
        :param expected_sha256: the content's hash, or ``""`` to take any content.
        :param published: where the bytes may have any form that disks are published in. The hash
            is theirs then, and the declared format that of the image which is made of them.
        :raises BlixardError: INVALID_ARGUMENT; RESOURCE_EXHAUSTED when it cannot fit.
        """
        if size is not None and size < 0:
            raise invalid("size", f"{size} bytes is less than none")
        return await self._begin(size, size or 0, declared_format, expected_sha256, published)

    async def import_fd(
        self,
        fd: int,
        *,
        declared_format: str = "",
        expected_sha256: str = "",
        progress: Progress | None = None,
        published: Published | None = None,
    ) -> StoredImage:
        """Copy an open regular file into the store.

        :param fd: stays the caller's to close; its position moves.
        :raises BlixardError: as `begin` and `Upload.commit` do; FAILED_PRECONDITION, field
            ``source``, when the file changed while it was read.
        """
        with storage_errors(self.root, "read the image source"):
            needed = await in_thread(
                lambda: precheck(
                    fd,
                    declared_format,
                    max_virtual_size_bytes=self._max_virtual_size_bytes,
                    any_form=published is not None,
                )
            )
            if published is not None and await in_thread(
                lambda: _is_read_in_place(fd, declared_format)
            ):
                return await self._prepare(fd, declared_format, expected_sha256, published)
        upload = await self._begin(None, needed, declared_format, expected_sha256, published)
        async with upload:
            await upload.copy_from(fd, progress)
            return await upload.commit()

    async def kept(self, key: str) -> Kept | None:
        """What an interrupted import has left under a key: see `Published`."""
        with storage_errors(self.root, "look for what has arrived"):
            return await in_thread(Keeping(self._layout, key).look)

    async def is_archive(self, sha256: str) -> bool:
        """Whether an image is a tar or zip archive, which was declared a raw disk."""
        return await in_thread(lambda: _stored_form(self.path(sha256), "")) in forms.ARCHIVES

    def path(self, sha256: str) -> Path:
        """The path an image has or would have; to use it, `hold` it.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self._layout.image(sha256)

    async def get(self, sha256: str) -> StoredImage | None:
        """The facts of an image, or None when it is not here, or known to be damaged.

        :raises BlixardError: INTERNAL when the stored file turns out to be damaged now.
        """
        path, mark = self.path(sha256), self._layout.damage_mark(sha256)
        with storage_errors(self.root, f"read image {sha256}"):
            return await in_thread(lambda: None if mark.exists() else read(self._layout, path))

    async def verify(
        self, sha256: str, *, progress: Progress | None = None, step: Step | None = None
    ) -> str:
        """Read an image back from the disk and hash it; what is wrong with it, or ''.

        One that has another content now, or that the disk no longer gives, is marked: `hold`
        refuses it and `get` knows it no more, until an import of the same content replaces it or
        it is verified intact. What is already built on it goes on.

        :param step: reads the next part, as `Rehash.step`; by default as fast as it goes.
        :raises BlixardError: INTERNAL when the mark cannot be made.
        """
        path, mark = self.path(sha256), self._layout.damage_mark(sha256)
        with storage_errors(self.root, f"verify image {sha256}"):
            try:
                fd = await in_thread(
                    lambda: os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC),
                    undo=os.close,
                )
            except FileNotFoundError:
                return "its file is not there"
            try:
                problem = await rehashed(fd, sha256, progress, step or at_once)
                stamp = self._layout.verified_stamp(sha256)
                await in_thread(lambda: note(fd, path, mark, stamp, problem))
            finally:
                await in_thread(lambda: os.close(fd))
        if problem:
            _log.error("image %s is damaged: %s", sha256, problem)
        return problem

    async def _is_whole(self, sha256: str) -> bool:
        """Whether an image is here, not known to be damaged, and looks like one."""
        try:
            return await self.get(sha256) is not None
        except BlixardError:
            return False

    async def is_sound(self, sha256: str) -> bool:
        """Whether an image's file is there and not known to be damaged; it is not read."""
        path, mark = self.path(sha256), self._layout.damage_mark(sha256)
        with storage_errors(self.root, f"look for image {sha256}"):
            return await in_thread(lambda: path.exists() and not mark.exists())

    async def last_verified(self) -> dict[str, float]:
        """When each image was last read whole (Unix seconds): verified, or else stored."""
        with storage_errors(self.root, "list the images"):
            return await in_thread(lambda: last_verified(self._layout))

    async def list(self) -> tuple[StoredImage, ...]:
        """Every image, ordered by hash; a damaged one is logged and left out."""
        with storage_errors(self.root, "list the images"):
            return await in_thread(lambda: read_all(self._layout))

    async def delete(self, sha256: str) -> bool:
        """Remove an image; False when it was not here.

        :raises BlixardError: FAILED_PRECONDITION when the image is held.
        """
        async with self.claim(sha256) as remove:
            return await remove()

    @asynccontextmanager
    async def claim(self, sha256: str) -> AsyncIterator[Callable[[], Awaitable[bool]]]:
        """Keep an image from being held, to decide whether it goes; gives what removes it.

        Whoever wants to `hold` it waits for the end. What is given answers False where there is no
        such image.

        :raises BlixardError: FAILED_PRECONDITION when the image is held, or claimed already.
        """
        path = self.path(sha256)
        async with self._holds.claim(path) as is_there:

            async def remove() -> bool:
                if is_there:
                    with storage_errors(self.root, f"delete image {sha256}"):
                        await in_thread(lambda: _remove(self._layout, path))
                return is_there

            yield remove

    @asynccontextmanager
    async def hold(self, sha256: str) -> AsyncIterator[Path]:
        """Keep an image from being deleted while something is made on it; gives its path.

        :raises BlixardError: NOT_FOUND when it is not here; FAILED_PRECONDITION when it is known
            to be damaged.
        """
        path, mark = self.path(sha256), self._layout.damage_mark(sha256)
        async with self._holds.hold(path):
            if await in_thread(mark.exists):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"image {sha256} is damaged: import the same file again, which replaces it",
                )
            yield path

    async def expire(self) -> None:
        """Remove what began to arrive from other nodes long ago.

        :raises BlixardError: INTERNAL when the disk fails.
        """
        with storage_errors(self.root, "remove what arrived long ago"):
            await in_thread(lambda: resuming.remove_old(self._layout, time.time()))

    async def room(self) -> tuple[int, int]:
        """What images take now, and what they may take beyond it, in bytes.

        :raises BlixardError: INTERNAL when the disk cannot be asked.
        """
        return await self._room.measured()

    async def _begin(
        self,
        size: int | None,
        needed: int,
        declared_format: str,
        expected_sha256: str,
        published: Published | None,
    ) -> Upload | Comparison:
        parse_declared_format(declared_format)
        if expected_sha256:
            check_sha256(expected_sha256)
        compares = published is None or not (published.sha512 or published.kept)
        if compares and expected_sha256 and await self._is_whole(expected_sha256):
            # Older versions stored an archive as a raw disk: that is not what is meant now.
            form = await in_thread(
                lambda: _stored_form(self.path(expected_sha256), declared_format)
            )
            if published is None or form in forms.STORED:
                return Comparison(
                    expected_sha256, self.get, size=size, declared_format=declared_format
                )
        return await self._upload(size, needed, declared_format, expected_sha256, published)

    async def _upload(
        self,
        size: int | None,
        needed: int,
        declared_format: str,
        expected_sha256: str,
        published: Published | None,
    ) -> Upload:
        how = published or Published()
        keeping = Keeping(self._layout, how.keep_as) if how.keep_as else None
        kind = self._manifest_kind()
        with storage_errors(self.root, "create a file", needed_bytes=size):
            partial = await in_thread(
                lambda: PartialFile(
                    self._layout,
                    with_sha512=bool(how.sha512),
                    kind=kind,
                    keeping=keeping,
                    kept=how.kept,
                ),
                undo=PartialFile.discard,
            )
        reservation = Reservation()
        upload = Upload(
            self._room,
            partial,
            reservation,
            size=size,
            declared_format=declared_format,
            expected_sha256=expected_sha256,
            max_virtual_size_bytes=self._max_virtual_size_bytes,
            examine=self._examine,
            preparer=self._preparer,
            published=published,
        )
        try:
            here = 0 if how.kept is None else how.kept.size_bytes
            await self._room.reserve(reservation, max(0, needed - here))
            if how.kept is not None:
                await upload.go_on(how.kept, lambda done, _: how.progress("resuming", done, here))
        except BaseException:
            self._room.release(reservation)
            await upload.leave()
            raise
        return upload

    async def _prepare(
        self, fd: int, declared_format: str, expected_sha256: str, published: Published
    ) -> StoredImage:
        """Make an image of a file where it lies, while it is hashed."""
        before = os.fstat(fd)
        work = hashed(fd, with_sha512=bool(published.sha512))
        hashing = spawn(work, name="hash an image's source", on_failure=lambda _: None)

        async def check() -> None:
            check_hashes(await hashing, expected_sha256, published.sha512)
            check_unchanged(fd, before)

        try:
            try:
                image, layers = await self._preparer.prepare(
                    fd, declared_format, published.progress, done_with=check
                )
            except BlixardError:
                await check()  # another file than was meant explains whatever else is wrong
                raise
            return replace(image, source=replace(await hashing, form=layers))
        finally:
            hashing.cancel()
            await asyncio.wait({hashing})


def _is_read_in_place(fd: int, declared_format: str) -> bool:
    """Whether a file is prepared without a copy. qemu-img opens it anew, as the sandbox's user."""
    form = form_of(fd, declared_format)
    if form in forms.CONVERTED or form is forms.Form.TAR:
        return bool(os.fstat(fd).st_mode & stat.S_IROTH)
    return form not in forms.STORED


def _stored_form(path: Path, declared_format: str) -> forms.Form | None:
    """What a stored file would be taken for today; None for no disk."""
    try:
        with path.open("rb") as file:
            return form_of(file.fileno(), declared_format)
    except (BlixardError, OSError):
        return None


def _remove(layout: Layout, path: Path) -> None:
    path.unlink()
    sync_directory(path.parent)
    set_mark(layout.damage_mark(path.name), False)
    layout.verified_stamp(path.name).unlink(missing_ok=True)
    manifests.remove(layout, path.name)
