"""Verifies an upload against an image that is already stored, without storing it again."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Self

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs.verify import FileHasher
from blixard.model.errors import BlixardError, Code, invalid

if TYPE_CHECKING:
    from blixard.images.blobs.stored import StoredImage
    from blixard.images.blobs.verify import ProgressListener


class VerifyOnlyUpload:
    """Used instead of `Upload` when the store already has an image with the expected hash.

    The source is still read and hashed completely, because the source may have changed since the
    caller obtained the expected hash. Without this check, the import could return a stored image
    that differs from the source.

    :param get_image: returns the stored image with the given hash, or None.
    :param size: the expected number of bytes, or None if unknown.
    """

    def __init__(
        self,
        sha256: str,
        get_image: Callable[[str], Awaitable[StoredImage | None]],
        *,
        size: int | None,
        declared_format: str,
    ) -> None:
        self._expected_sha256 = sha256
        self._get_image = get_image
        self._size = size
        self._declared_format = declared_format
        self._received_bytes = 0
        self._sha256 = hashlib.sha256()
        self._hexdigest = self._sha256.hexdigest
        self._is_open = True

    async def write(self, data: bytes) -> None:
        """Hash the next bytes of the source."""
        self._check_open()
        self._received_bytes += len(data)
        if self._size is not None and self._received_bytes > self._size:
            self._is_open = False
            raise invalid(
                "size",
                f"the declared size is {self._size} bytes, but at least {self._received_bytes} "
                "bytes were sent",
            )
        await in_thread(lambda: self._sha256.update(data))

    async def copy_from(self, fd: int, progress: ProgressListener | None) -> None:
        """Hash an open file that holds the complete source."""
        self._check_open()
        hasher = FileHasher(fd)
        while await in_thread(hasher.step):
            if progress is not None:
                progress(hasher.done_bytes, hasher.size)
        if progress is not None:
            progress(hasher.done_bytes, hasher.size)
        self._received_bytes, self._hexdigest = hasher.done_bytes, hasher.hexdigest

    async def commit(self) -> StoredImage:
        """Return the matching stored image.

        :raises BlixardError: INVALID_ARGUMENT for a wrong size, hash or format; UNAVAILABLE if the
            stored image has been removed.
        """
        self._check_open()
        self._is_open = False
        if self._size is not None and self._received_bytes < self._size:
            raise invalid(
                "size",
                f"the declared size is {self._size} bytes, but only {self._received_bytes} bytes "
                "were received",
            )
        if (actual := self._hexdigest()) != self._expected_sha256:
            raise invalid(
                "sha256",
                f"checksum mismatch: expected {self._expected_sha256}, the content has {actual}",
            )
        image = await self._get_image(self._expected_sha256)
        if image is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                "the stored image with the same content was removed while the source was being "
                "read: import it again",
            )
        if self._declared_format not in {"", image.format.value}:
            raise invalid("format", f"the content is {image.format.value}")
        return image

    async def abort(self) -> None:
        """End the comparison. There is no file to remove."""
        self._is_open = False

    async def interrupt(self) -> None:
        """End the comparison. There is no data to keep for resuming."""
        await self.abort()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self.abort()

    def _check_open(self) -> None:
        if not self._is_open:
            raise BlixardError(Code.FAILED_PRECONDITION, "the upload has ended")
