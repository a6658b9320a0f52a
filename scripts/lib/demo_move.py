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

COUNTER_SCRIPT = """
: >/run/counting
(n=0
while [ -e /run/counting ] && [ $n -lt 3000 ]; do
    n=$((n + 1))
    echo "counts $n"
    sleep 0.1
done) >/dev/console 2>&1 </dev/null &
"""
SAMPLES_BEFORE, SAMPLES_AFTER = 20, 20
"""The number of counter values to observe before and after the migration."""
CONTEXT_LINES = 2
TIMEOUT_SECONDS = 300.0


class Sample(NamedTuple):
    """A counter value and the time at which it appeared on the console."""

    number: int
    at: float


class ConsoleWatcher:
    """Reads a guest's console as ``blixard console --log --follow`` does."""

    def __init__(self) -> None:
        self.samples: list[Sample] = []
        self._updated = asyncio.Event()

    async def watch(self, client: AsyncClient, vm: str) -> None:
        """Record each counter value as it arrives."""
        rest = b""
        async for data in client.console(vm, follow=True, tail_bytes=1):
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                if found := re.fullmatch(rb"counts (\d+)\s*", line):
                    self.samples.append(Sample(int(found[1]), time.monotonic()))
            self._updated.set()

    async def wait_for_samples(self, count: int) -> None:
        """Wait until `count` values have been seen."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while len(self.samples) < count:
                self._updated.clear()
                await self._updated.wait()


def format_report(samples: list[Sample]) -> str:
    """Report the longest pause between values, the pauses around it, and the missing count."""
    pauses = [after.at - before.at for before, after in pairwise(samples)]
    longest = max(range(len(pauses)), key=pauses.__getitem__)
    lines = [
        f"     counts {samples[at + 1].number:<4} {pauses[at]:5.2f} s after the previous value"
        for at in range(
            max(0, longest - CONTEXT_LINES), min(len(pauses), longest + CONTEXT_LINES + 1)
        )
    ]
    missing = samples[-1].number - samples[0].number + 1 - len(samples)
    return "\n".join(
        (
            *lines,
            f"     on the console: {len(samples)} numbers, {missing or 'none'} missing, "
            f"the longest pause {pauses[longest]:.2f} s",
        )
    )


async def run(client: AsyncClient, vm: str, nodes: list[str]) -> str:
    """Migrate the VM while watching its console, and return the report."""
    await client.wait_vm(vm, [WaitCondition.AGENT])
    source = (await client.vm(vm)).node
    watcher = ConsoleWatcher()
    async with asyncio.TaskGroup() as tasks:
        watch_task = tasks.create_task(watcher.watch(client, vm))
        async for _ in client.exec_vm(vm, ["sh", "-c", COUNTER_SCRIPT]):
            continue
        await watcher.wait_for_samples(SAMPLES_BEFORE)
        operation = await client.migrate_vm(vm, next(node for node in nodes if node != source))
        result = await client.wait_operation(operation.id, timeout_seconds=TIMEOUT_SECONDS)
        if result.state is not OperationState.COMPLETED:
            sys.exit(f"error: {vm} stays on {source}: {result.message}")
        await watcher.wait_for_samples(len(watcher.samples) + SAMPLES_AFTER)
        async for _ in client.exec_vm(vm, ["rm", "/run/counting"]):
            continue
        watch_task.cancel()
    return f"{format_report(watcher.samples)}\n     {vm} is on {result.target} now"


async def main() -> None:
    """Run the demo and print the report, or exit with the error."""
    vm, *nodes = sys.argv[1:]
    async with AsyncClient.from_environment() as client:
        try:
            print(await run(client, vm, nodes))
        except* BlixardError as group:
            sys.exit(f"error: {group.exceptions[0]}")
        except* TimeoutError:
            sys.exit(
                f"error: the guest has stopped counting: see 'scripts/lab --name demo ssh "
                f"{nodes[0]} blixard console --log {vm}'"
            )


if __name__ == "__main__":
    asyncio.run(main())
