"""Runs a playbook that reboots the cluster's hosts, and reports VM migrations as they finish.

scripts/demo calls it as: demo_rolling.py NODE... -- COMMAND..., with the nodes that get one VM
each. The command's output goes to standard error. The BLIXARD_* environment variables select the
cluster.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from contextlib import suppress

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.operation import Operation, OperationKind, OperationState
from blixard.model.vm import DesiredState, VmSpec, WaitCondition

IMAGE, MEMORY_MIB = "tiny-debian:1", 128
POLL_SECONDS = 0.5
"""Polling interval. The API does not announce new operations."""


async def create_vms(client: AsyncClient, nodes: Sequence[str]) -> None:
    """Run one VM on each node, with that node as its home."""
    names = [f"web{number}" for number in range(1, len(nodes) + 1)]
    for name, node in zip(names, nodes, strict=True):
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB)
        await client.apply_vm(spec, state=DesiredState.STARTED, on_node=node)
    for name, node in zip(names, nodes, strict=True):
        await client.wait_vm(name, [WaitCondition.RUNNING])
        if (await client.vm(name)).node != node:
            migration = await client.migrate_vm(name, node)
            await client.wait_operation(migration.id)


def describe_migration(op: Operation) -> str:
    """Describe a finished migration."""
    if op.state is not OperationState.COMPLETED:
        return f"     {op.name} stays on {op.source}: {op.message}"
    downtime = op.progress.downtime_ms / 1000
    return f"     {op.name}: {op.source} -> {op.target}, downtime {downtime:.2f} s"


async def report_migrations(client: AsyncClient) -> None:
    """Print a line for each migration that ends from now on."""
    known = {operation.id for operation in await client.operations()}
    while True:
        with suppress(BlixardError):  # the queried node may be rebooting
            for operation in reversed(await client.operations()):
                ended = operation.state in {OperationState.COMPLETED, OperationState.FAILED}
                if (
                    operation.kind is OperationKind.MIGRATE_VM
                    and ended
                    and operation.id not in known
                ):
                    known.add(operation.id)
                    print(describe_migration(operation), flush=True)
        await asyncio.sleep(POLL_SECONDS)


async def main() -> int:
    """Run the demo and return the command's exit status."""
    at = sys.argv.index("--")
    nodes, command = sys.argv[1:at], sys.argv[at + 1 :]
    async with AsyncClient.from_environment() as client, asyncio.TaskGroup() as tasks:
        await create_vms(client, nodes)
        report_task = tasks.create_task(report_migrations(client))
        run = await asyncio.create_subprocess_exec(*command, stdout=sys.stderr)
        status = await run.wait()
        await asyncio.sleep(2 * POLL_SECONDS)  # report the last migration
        report_task.cancel()
    return status


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
