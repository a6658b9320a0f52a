"""A VM's disk, as the IO process reads and writes it. Methods block, and raise `NbdError`."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Sequence

from blixard.backups.store_io.attached_file import AttachedFile, Block, join_runs
from blixard.fileio.nbd_connection import NbdConnection


class AttachedDisk:
    """The IO process's end of a `LentConnection`."""

    def __init__(self, sock: socket.socket, compared_bytes: int) -> None:
        self._compared_bytes = compared_bytes
        self.file: AttachedFile | None = None
        self.connection = NbdConnection(sock, self._release_file)

    def read(self, ranges: Sequence[tuple[int, int]]) -> list[bytes]:
        """Return the data of each (offset, length) range."""
        return self.connection.read(ranges)

    def write_blocks(self, blocks: Iterable[Block]) -> None:
        """Write sorted blocks, to the file where possible."""
        file = self.file
        runs = join_runs(blocks if file is None else file.write_blocks(blocks))
        compared = [(at, sum(map(len, runs[at]))) for at in runs if at < self._compared_bytes]
        for (at, _), present in zip(compared, self.read(compared), strict=True):
            if present == b"".join(runs[at]):
                del runs[at]
        self.connection.write(runs.items())

    def _release_file(self) -> None:
        """Close the file, so that a job on a hung store cannot keep a deleted disk's space."""
        self.file = None
