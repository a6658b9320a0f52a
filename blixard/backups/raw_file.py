"""Lends a raw file, such as a base image, to a store's IO process."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.backups.reading import Run
from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError
from blixard.fileio.sparse import next_data, write_all
from blixard.hypervisor.contract.checkpoints import Extent, LentFile


class RawFile:
    """An open file, whose descriptor this object owns. Errors of the file raise OSError."""

    def __init__(self, fd: int) -> None:
        self._descriptor = SharedDescriptor(fd)
        self.size_bytes = os.fstat(fd).st_size
        self.path = Path(f"/proc/self/fd/{fd}")

    @classmethod
    async def open(cls, path: Path, flags: int) -> RawFile:
        """Open an existing file that has its final size."""
        return await in_thread(lambda: cls(os.open(path, flags)))

    def close(self) -> None:
        """Close the file, so that a failed job does not keep the space of a deleted file."""
        self._descriptor.release()

    async def allocate(self, extents: Sequence[Extent]) -> bool:
        """Reserve nothing, because every block already has its place."""
        return False

    @contextmanager
    def lend(self) -> Iterator[LentFile]:
        """Provide the file for the IO process."""
        try:
            yield LentFile(self._descriptor, [(0, self.size_bytes, 0)])
        except NbdError as error:
            raise OSError(error.number, str(error)) from error

    async def write_zeros(self, runs: list[Run]) -> None:
        """Write the runs of zeros that cover data, so that the file stays sparse."""

        def write() -> None:
            for offset, length, _ in zeros:
                if next_data(self._descriptor.fileno(), offset, offset + length) < offset + length:
                    write_all(self._descriptor.fileno(), bytes(length), offset)

        if zeros := [run for run in runs if run.data is None]:
            await in_thread(write)
