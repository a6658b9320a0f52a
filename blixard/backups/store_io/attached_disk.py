"""A VM's disk, as the IO process reads and writes it. Methods block, and raise `NbdError`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from blixard.backups.packs import CHUNK_BYTES
from blixard.backups.store_io.tasks import TASK_CHUNKS
from blixard.fileio.nbd_connection import NbdConnection


class AttachedDisk(NamedTuple):
    """The IO process's end of a `LentConnection`."""

    connection: NbdConnection
    compared_bytes: int

    def write_blocks(self, blocks: Iterable[tuple[int, bytes]], size_bytes: int) -> None:
        """Write (offset, data) pairs, except blocks of a wrong length, which the daemon reports."""
        valid = sorted(
            each for each in blocks if len(each[1]) == min(CHUNK_BYTES, size_bytes - each[0])
        )
        # A single chunk can fill gigabytes of the disk.
        for start in range(0, len(valid), TASK_CHUNKS):
            runs = _join_runs(valid[start : start + TASK_CHUNKS])
            compared = [(at, sum(map(len, runs[at]))) for at in runs if at < self.compared_bytes]
            for (at, _), present in zip(compared, self.connection.read(compared), strict=True):
                if present == b"".join(runs[at]):
                    del runs[at]
            self.connection.write(runs.items())


def _join_runs(blocks: Iterable[tuple[int, bytes]]) -> dict[int, list[bytes]]:
    runs: dict[int, list[bytes]] = {}
    start = end = -1
    for offset, data in blocks:
        start, end = start if offset == end else offset, offset + len(data)
        runs.setdefault(start, []).append(data)
    return runs
