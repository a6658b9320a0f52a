"""Live-migrates a VM while its guest prints a counter, and reports the pause seen on the console.

scripts/demo calls it as: demo_move.py VM NODE..., with the nodes that are up. The BLIXARD_*
environment variables select the cluster.
"""

from __future__ import annotations

import asyncio
import re
import sys
import time
from itertools import pairwise
from typing import NamedTuple

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.vm import WaitCondition

COUNTER = """
: >/run/counting
(n=0
while [ -e /run/counting ] && [ $n -lt 3000 ]; do
    n=$((n + 1))
    echo "counts $n"
    sleep 0.1
done) >/dev/console 2>&1 </dev/null &
"""
BEFORE, AFTER = 20, 20
"""The number of counter values to observe before and after the migration."""
AROUND = 2
SECONDS = 300.0


class Seen(NamedTuple):
    """A counter value and the time at which it appeared on the console."""

    number: int
    at: float


class Onlooker:
    """Reads a guest's console as ``blixard console --log --follow`` does."""

    def __init__(self) -> None:
        self.seen: list[Seen] = []
        self._news = asyncio.Event()

    async def look(self, client: AsyncClient, vm: str) -> None:
        """Record each counter value as it arrives."""
        rest = b""
        async for data in client.console(vm, follow=True, tail_bytes=1):
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                if found := re.fullmatch(rb"counts (\d+)\s*", line):
                    self.seen.append(Seen(int(found[1]), time.monotonic()))
            self._news.set()

    async def until(self, count: int) -> None:
        """Wait until `count` values have been seen."""
        async with asyncio.timeout(SECONDS):
            while len(self.seen) < count:
                self._news.clear()
                await self._news.wait()


def told(seen: list[Seen]) -> str:
    """Report the longest pause between values, the pauses around it, and the missing count."""
    pauses = [after.at - before.at for before, after in pairwise(seen)]
    longest = max(range(len(pauses)), key=pauses.__getitem__)
    lines = [
        f"     counts {seen[at + 1].number:<4} {pauses[at]:5.2f} s after the previous value"
        for at in range(max(0, longest - AROUND), min(len(pauses), longest + AROUND + 1))
    ]
    missing = seen[-1].number - seen[0].number + 1 - len(seen)
    return "\n".join(
        (
            *lines,
            f"     on the console: {len(seen)} numbers, {missing or 'none'} missing, the longest "
            f"pause {pauses[longest]:.2f} s",
        )
    )


async def run(client: AsyncClient, vm: str, nodes: list[str]) -> str:
    """Migrate the VM while watching its console, and return the report."""
    await client.wait_vm(vm, [WaitCondition.AGENT])
    source = (await client.vm(vm)).node
    onlooker = Onlooker()
    async with asyncio.TaskGroup() as tasks:
        looking = tasks.create_task(onlooker.look(client, vm))
        async for _ in client.exec_vm(vm, ["sh", "-c", COUNTER]):
            continue
        await onlooker.until(BEFORE)
        begun = await client.migrate_vm(vm, next(node for node in nodes if node != source))
        ended = await client.wait_operation(begun.id, timeout_seconds=SECONDS)
        if ended.state is not OperationState.COMPLETED:
            sys.exit(f"error: {vm} stays on {source}: {ended.message}")
        await onlooker.until(len(onlooker.seen) + AFTER)
        async for _ in client.exec_vm(vm, ["rm", "/run/counting"]):
            continue
        looking.cancel()
    return f"{told(onlooker.seen)}\n     {vm} is on {ended.target} now"


async def main() -> None:
    """Run the demo and print the report, or exit with the error."""
    vm, *nodes = sys.argv[1:]
    async with AsyncClient.from_environment() as client:
        try:
            print(await run(client, vm, nodes))
        except* BlixardError as group:
            sys.exit(f"error: {group.exceptions[0]}")


if __name__ == "__main__":
    asyncio.run(main())
