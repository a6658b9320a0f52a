"""Bytes that are to be those of an image that is here already: compared, and not stored again."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import TYPE_CHECKING, Self

from blixard.aiokit.blocking import in_thread
from blixard.images.verifying import Rehash
from blixard.model.errors import BlixardError, Code, invalid

if TYPE_CHECKING:
    from blixard.images.stored import StoredImage
    from blixard.images.verifying import Progress


class Comparison:
    """Takes in bytes as an `Upload` does, for an image whose hash was given and that is here.

    A source is read whole even so: who gives one means its bytes, and the hash may be an old one.

    :param size: the bytes to come, or None when that is not known.
    :param look: the image as it is in the store, or None.
    """

    def __init__(
        self,
        sha256: str,
        look: Callable[[str], Awaitable[StoredImage | None]],
        *,
        size: int | None,
        declared_format: str,
    ) -> None:
        self._expected = sha256
        self._look = look
        self._size = size
        self._declared_format = declared_format
        self._arrived = 0
        self._sha256 = hashlib.sha256()
        self._hexdigest = self._sha256.hexdigest
        self._open = True

    async def write(self, data: bytes) -> None:
        """As Upload.write."""
        self._check_open()
        self._arrived += len(data)
        if self._size is not None and self._arrived > self._size:
            self._open = False
            raise invalid(
                "size", f"{self._size} bytes were announced; {self._arrived} or more arrive"
            )
        await in_thread(lambda: self._sha256.update(data))

    async def copy_from(self, fd: int, progress: Progress | None) -> None:
        """As Upload.copy_from."""
        self._check_open()
        work = Rehash(fd)
        while await in_thread(work.step):
            if progress is not None:
                progress(work.done_bytes, work.size)
        if progress is not None:
            progress(work.done_bytes, work.size)
        self._arrived, self._hexdigest = work.done_bytes, work.hexdigest

    async def commit(self) -> StoredImage:
        """The image that has these bytes. :raises BlixardError: as Upload.commit."""
        self._check_open()
        self._open = False
        if self._size is not None and self._arrived < self._size:
            raise invalid("size", f"{self._size} bytes were announced, {self._arrived} arrived")
        if (found := self._hexdigest()) != self._expected:
            raise invalid("sha256", f"expected {self._expected}, the content has {found}")
        image = await self._look(self._expected)
        if image is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                "the same content was here and went while the source was read: import it again",
            )
        if self._declared_format not in {"", image.format.value}:
            raise invalid("format", f"the content is {image.format.value}")
        return image

    async def abort(self) -> None:
        """There is nothing to remove."""
        self._open = False

    async def interrupt(self) -> None:
        """Nor anything to keep."""
        await self.abort()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.abort()

    def _check_open(self) -> None:
        if not self._open:
            raise BlixardError(Code.FAILED_PRECONDITION, "the upload is over")
