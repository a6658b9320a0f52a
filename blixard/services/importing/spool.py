"""Provides temporary files for the parts of an upload that cannot be processed as a stream."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sparse import data_runs, write_all
from blixard.images.blobs.errors import storage_errors
from blixard.model.errors import BlixardError, Code
from blixard.services.base.node_context import NodeContext
from blixard.services.importing.export import scratch_file

FREE_BYTES_MIN = 256 << 20
"""The space that temporary files must leave free.

They share a file system with the disks of running VMs, and those VMs pause when it is full.
"""
_READ_BYTES = 1 << 20


class Spool:
    """An unlinked, sparse temporary file. Its methods raise BlixardError for I/O errors."""

    def __init__(self, fd: int, directory: Path) -> None:
        self.fd = fd
        self._directory = directory

    def translate_errors(self) -> AbstractContextManager[None]:
        """Return a context manager that translates the OSErrors of code that uses `fd`."""
        return storage_errors(self._directory, "use a temporary file for the import")

    def size(self) -> int:
        """Return the file's length."""
        return os.fstat(self.fd).st_size

    def read(self, offset: int, count: int) -> bytes:
        """Return `count` bytes at an offset, or fewer at the end of the file. Blocking."""
        with self.translate_errors():
            return os.pread(self.fd, count, offset)

    async def fill(self, parts: AsyncIterator[bytes]) -> None:
        """Write these bytes into the empty file."""
        offset, pending = 0, bytearray()
        async for part in parts:
            pending += part
            if len(pending) >= _READ_BYTES:
                await in_thread(partial(self._write, bytes(pending), offset))
                offset += len(pending)
                pending.clear()
        await in_thread(partial(self._write, bytes(pending), offset))

    async def read_all(self) -> AsyncIterator[bytes]:
        """Yield the file's content from the start."""
        for offset in range(0, self.size(), _READ_BYTES):
            yield await in_thread(partial(self.read, offset, _READ_BYTES))

    def check_free_space(self) -> None:
        """Raise RESOURCE_EXHAUSTED if less than `FREE_BYTES_MIN` is free. Blocking."""
        with self.translate_errors():
            status = os.fstatvfs(self.fd)
        if status.f_bavail * status.f_frsize < FREE_BYTES_MIN:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"{self._directory} has no space for a temporary copy of the upload: free some "
                "space, and import again",
            )

    def _write(self, data: bytes, offset: int) -> None:
        self.check_free_space()
        view = memoryview(data)
        with self.translate_errors():
            for start, stop in data_runs(view):
                write_all(self.fd, view[start:stop], offset + start)
            os.ftruncate(self.fd, offset + len(data))


@asynccontextmanager
async def open_spool(node_ctx: NodeContext) -> AsyncIterator[Spool]:
    """Provide an empty spool file, which is removed when the block exits."""
    async with scratch_file(node_ctx) as file:
        yield Spool(file.fileno(), node_ctx.files.vms)
