"""A process that runs one member, proposes markers and prints each acknowledged marker.

``python -m tests.consensus.contract.writer KIND NAME PLACE...`` runs until it is killed.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import sys

from blixard.consensus.fatal import exit_process
from tests.consensus.contract.clusters import attach
from tests.consensus.raft.state_machines import Recorder


async def main(kind: str, name: str, *place: str) -> None:
    machine = Recorder()
    engine = attach(kind, *place).engine(name, machine, exit_process)
    await engine.start()
    await engine.read_index()
    numbers = itertools.count(len(machine.entries))

    async def client() -> None:
        for number in numbers:
            marker = f"{name}-{number:06d}."
            await engine.propose(marker.encode())
            os.write(1, f"{marker}\n".encode())

    await asyncio.gather(*(client() for _ in range(4)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
