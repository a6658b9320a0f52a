"""Reads the body of an upload from a file or pipe, without blocking the event loop."""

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
"""Called on the event loop with the byte count sent so far and the total (0 if unknown)."""

CHUNK_BYTES = 1 << 20
_POLL_SECONDS = 0.1


class FileBody:
    """An upload body that reads a file. Each call starts again at `offset_bytes`.

    The constructor does blocking I/O, so run it with asyncio.to_thread.

    :raises BlixardError: INVALID_ARGUMENT if `path` is not a readable regular file.
    """

    def __init__(self, path: Path, progress: Progress | None = None) -> None:
        self._path = path
        self._progress = progress
        with self._open() as file:
            status = os.fstat(file.fileno())
        self.size_bytes, self.mode = status.st_size, stat.S_IMODE(status.st_mode)
        self.offset_bytes = 0
        """The offset at which reading starts."""

    async def begins_with(
        self, count: int, sha256: str, on_step: Callable[[str, int, int], None] | None = None
    ) -> bool:
        """Return whether the file's first `count` bytes have this hash. False if `count` is 0."""
        if not 0 < count <= self.size_bytes:
            return False
        digest, remaining = hashlib.sha256(), count

        def hash_chunk() -> int:
            data = self._read(file)[:remaining]
            digest.update(data)
            return len(data)

        with await in_thread(self._open, undo=lambda opened: opened.close()) as file:
            while remaining and (bytes_read := await in_thread(hash_chunk)):
                remaining -= bytes_read
                if on_step is not None:
                    on_step("resuming", count - remaining, count)
        return digest.hexdigest() == sha256

    async def __call__(self) -> AsyncIterator[bytes]:
        """Yield the file's bytes from `offset_bytes` to `size_bytes`.

        :raises BlixardError: INVALID_ARGUMENT if the file has become unreadable,
            FAILED_PRECONDITION if its size has changed.
        """
        loop = asyncio.get_running_loop()
        # One thread performs all reads and the close in order. A cancelled read therefore finishes
        # before the descriptor is closed and possibly reused.
        file = await asyncio.to_thread(self._open)
        reader = ThreadPoolExecutor(1, thread_name_prefix="upload")
        try:
            done = file.seek(self.offset_bytes)
            self._report_progress(done)
            while chunk := await loop.run_in_executor(reader, self._read, file):
                done += len(chunk)
                if done > self.size_bytes:
                    raise self._changed_error("grew")
                yield chunk
                self._report_progress(done)
            if done < self.size_bytes:
                raise self._changed_error("shrank")
        finally:
            reader.submit(file.close)
            reader.shutdown(wait=False)

    def _open(self) -> BinaryIO:
        try:
            # Without O_NONBLOCK, opening a FIFO would wait for its writer.
            fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        except OSError as error:
            raise self._read_error(error) from error
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise invalid("path", f"{self._path} is not a regular file")
        return os.fdopen(fd, "rb", buffering=0)

    def _read(self, file: BinaryIO) -> bytes:
        try:
            return file.read(CHUNK_BYTES)
        except OSError as error:
            raise self._read_error(error) from error

    def _report_progress(self, done: int) -> None:
        if self._progress is not None:
            self._progress(done, self.size_bytes)

    def _read_error(self, error: OSError) -> BlixardError:
        return invalid("path", f"cannot read {self._path}: {error.strerror}")

    def _changed_error(self, change: str) -> BlixardError:
        return BlixardError(
            Code.FAILED_PRECONDITION, f"{self._path} {change} while it was read", field="path"
        )


class StreamBody:
    """An upload body that reads an open file, such as a pipe, to its end.

    The body can be sent only once, because the input is not rewound.
    """

    def __init__(self, file: BinaryIO, progress: Progress | None = None) -> None:
        self._fd = file.fileno()
        self._progress = progress
        self._bytes_read = 0

    async def __call__(self) -> AsyncIterator[bytes]:
        """Yield the input's bytes.

        :raises BlixardError: FAILED_PRECONDITION if a failed attempt has already consumed some
            input; INVALID_ARGUMENT if the input is unreadable.
        """
        if self._bytes_read:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "the upload was interrupted, and a pipe cannot be read twice: start the upload "
                "again",
            )
        while (chunk := await in_thread(self._read)) != b"":
            if chunk is not None:
                yield chunk
                if self._progress is not None:
                    self._progress(self._bytes_read, 0)

    def _read(self) -> bytes | None:
        """Read a chunk, or return None if no input arrives within a short time.

        The time limit lets the upload be cancelled while the input is idle.
        """
        try:
            if not select.select([self._fd], [], [], _POLL_SECONDS)[0]:
                return None
            chunk = os.read(self._fd, CHUNK_BYTES)
        except OSError as error:
            raise invalid("path", f"cannot read the input: {error.strerror}") from error
        self._bytes_read += len(chunk)
        return chunk
