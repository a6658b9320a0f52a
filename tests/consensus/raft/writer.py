"""A process that proposes markers and prints each one once it is acknowledged.

``python -m tests.consensus.raft.writer DIRECTORY COUNT CLIENTS [--no-sync | --sync-fails]``;
a COUNT of 0 means until killed. ``--no-sync`` plants an fdatasync that does nothing,
``--sync-fails`` one that reports EIO from the 21st call on.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import sys
from pathlib import Path

from tests.consensus.raft.harness import make
from tests.consensus.raft.state_machines import Recorder


async def main(directory: Path, count: int, clients: int) -> None:
    machine = Recorder()
    engine = make(directory, machine, segment_bytes=4096, snapshot_entries=100)
    await engine.start()
    first = len(machine.entries)
    numbers = iter(range(first, first + count)) if count else itertools.count(first)

    async def client() -> None:
        for number in numbers:
            marker = f"mark-{number:06d}."
            await engine.propose(marker.encode())
            os.write(1, f"{marker}\n".encode())

    await asyncio.gather(*(client() for _ in range(clients)))
    await engine.stop()


def plant_failing_sync() -> None:
    real, calls = os.fdatasync, itertools.count(1)

    def fdatasync(fd: int) -> None:
        if next(calls) > 20:
            raise OSError(errno.EIO, "Input/output error")
        real(fd)

    os.fdatasync = fdatasync


if __name__ == "__main__":
    if "--no-sync" in sys.argv:
        os.fdatasync = lambda fd: None
    if "--sync-fails" in sys.argv:
        plant_failing_sync()
    asyncio.run(main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
