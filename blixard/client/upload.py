"""The bytes of an upload, read from a file without blocking the event loop."""

from __future__ import annotations

import asyncio
import hashlib
import os
import select
import stat
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code, invalid

Progress = Callable[[int, int], None]
"""Called with (bytes handed to the wire, bytes in all); runs on the event loop."""

CHUNK_BYTES = 1 << 20
_SILENCE_SECONDS = 0.1


class FileBody:
    """A file as an upload's body; each call of the object reads it from the start.

    Construction does blocking IO: make it with asyncio.to_thread.

    :raises BlixardError: INVALID_ARGUMENT where `path` is no readable regular file.
    """

    def __init__(self, path: Path, progress: Progress | None = None) -> None:
        self._path = path
        self._progress = progress
        with self._open() as file:
            status = os.fstat(file.fileno())
        self.size_bytes, self.mode = status.st_size, stat.S_IMODE(status.st_mode)
        self.offset_bytes = 0
        """Where it is read from."""

    async def begins_with(
        self, count: int, sha256: str, on_step: Callable[[str, int, int], None] | None = None
    ) -> bool:
        """Whether the file's first `count` bytes, one at least, have this hash."""
        if not 0 < count <= self.size_bytes:
            return False
        digest, left = hashlib.sha256(), count

        def step() -> int:
            data = self._read(file)[:left]
            digest.update(data)
            return len(data)

        with await in_thread(self._open, undo=lambda opened: opened.close()) as file:
            while left and (taken := await in_thread(step)):
                left -= taken
                if on_step is not None:
                    on_step("resuming", count - left, count)
        return digest.hexdigest() == sha256

    async def __call__(self) -> AsyncIterator[bytes]:
        """The file's bytes in order, from `offset_bytes` to `size_bytes`.

        :raises BlixardError: INVALID_ARGUMENT where it can no longer be read,
            FAILED_PRECONDITION where its length changed.
        """
        loop = asyncio.get_running_loop()
        # One thread does everything in order, so that a cancelled read is over before the
        # file is closed and its descriptor can become somebody else's.
        file = await asyncio.to_thread(self._open)
        reader = ThreadPoolExecutor(1, thread_name_prefix="upload")
        try:
            done = file.seek(self.offset_bytes)
            self._report(done)
            while chunk := await loop.run_in_executor(reader, self._read, file):
                done += len(chunk)
                if done > self.size_bytes:
                    raise self._changed("grew")
                yield chunk
                self._report(done)
            if done < self.size_bytes:
                raise self._changed("shrank")
        finally:
            reader.submit(file.close)
            reader.shutdown(wait=False)

    def _open(self) -> BinaryIO:
        try:
            # Without O_NONBLOCK, opening a FIFO would wait for its writer.
            fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        except OSError as error:
            raise self._unreadable(error) from error
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise invalid("path", f"{self._path} is not a regular file")
        return os.fdopen(fd, "rb", buffering=0)

    def _read(self, file: BinaryIO) -> bytes:
        try:
            return file.read(CHUNK_BYTES)
        except OSError as error:
            raise self._unreadable(error) from error

    def _report(self, done: int) -> None:
        if self._progress is not None:
            self._progress(done, self.size_bytes)

    def _unreadable(self, error: OSError) -> BlixardError:
        return invalid("path", f"cannot read {self._path}: {error.strerror}")

    def _changed(self, what: str) -> BlixardError:
        return BlixardError(
            Code.FAILED_PRECONDITION, f"{self._path} {what} while it was read", field="path"
        )


class StreamBody:
    """What an open file gives until its end, such as a pipe; it can be sent once."""

    def __init__(self, file: BinaryIO, progress: Progress | None = None) -> None:
        self._fd = file.fileno()
        self._progress = progress
        self._done = 0

    async def __call__(self) -> AsyncIterator[bytes]:
        """Its bytes in order.

        :raises BlixardError: FAILED_PRECONDITION where some are spent on an attempt that failed;
            INVALID_ARGUMENT where it cannot be read.
        """
        if self._done:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "the upload was interrupted, and a pipe cannot be read twice: begin it anew",
            )
        while (chunk := await in_thread(self._read)) != b"":
            if chunk is not None:
                yield chunk
                if self._progress is not None:
                    self._progress(self._done, 0)

    def _read(self) -> bytes | None:
        """None where nothing came for a moment: a silent writer must not hold up a cancellation."""
        try:
            if not select.select([self._fd], [], [], _SILENCE_SECONDS)[0]:
                return None
            chunk = os.read(self._fd, CHUNK_BYTES)
        except OSError as error:
            raise invalid("path", f"cannot read the input: {error.strerror}") from error
        self._done += len(chunk)
        return chunk
