"""VMs move between two daemons, through the real tunnel, as users have them moved."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.config import settings as s
from blixard.daemon.wiring import Daemon
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation, OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.seed_node import ANY_PORT, SeedNode, free_address, node_settings
from tests.support.programs.command import run_command
from tests.support.programs.daemon import scratch_directory

pytestmark = pytest.mark.slow
MIB = 1 << 20


def settings(root: Path, name: str, **cluster: object) -> s.Settings:
    """Of a node that has its own ports for images and for VMs."""
    (root / name / "data").mkdir(parents=True)
    made = node_settings(root / name, name, bind_address=free_address(), **cluster)
    p2p = replace(made.p2p, bind_address=ANY_PORT)
    return replace(made, p2p=p2p, migration=s.Migration(bind_address=ANY_PORT))


@pytest.fixture
async def root() -> AsyncIterator[Path]:
    """Of node1 and node2, which share a process: fake guests go no further."""
    with scratch_directory() as root:
        first = SeedNode(root, settings=settings(root, "node1"))
        await first.start()
        token = root / "token"
        token.write_text(await first.token())
        token.chmod(0o600)
        joining = {"join": (first.address(),), "join_token_file": str(token)}
        second = Daemon(settings(root, "node2", **joining))
        await second.start()
        yield root
        await second.stop()
        await first.daemon.stop()


async def test_a_vm_goes_there_and_back(root: Path) -> None:
    disk = root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    endpoint = f"unix://{root}/node1/api.sock"
    async with AsyncClient(endpoint) as client:
        await client.upload_image(disk, "tiny", "1")
        spec = VmSpec(name="web1", image="tiny:1", vcpus=1, memory_mib=128)
        await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        await client.wait_vm("web1", [WaitCondition.RUNNING])

        planned = await client.migrate_vm("web1", dry_run=True)
        assert (planned.id, planned.source, planned.target) == ("", "node1", "node2")
        assert planned.progress.bytes_total >= 128 * MIB
        assert planned.seconds_left == 0, "nobody knows how long it takes"

        begun = await client.migrate_vm("web1", "node2")
        steps = [step async for step in client.follow_operation(begun.id)]
        assert steps[-1].state is OperationState.COMPLETED, steps[-1]
        await client.wait_vm("web1", [WaitCondition.RUNNING])
        assert (await client.vm("web1")).node == "node2"
        with pytest.raises(BlixardError, match="on node node2 already") as caught:
            await client.migrate_vm("web1", "node2")
        assert caught.value.code is Code.FAILED_PRECONDITION

        # The node that plans is not the one that has the VM now.
        planned = await client.migrate_vm("web1", dry_run=True)
        assert planned.progress.bytes_total >= 128 * MIB
        assert planned.seconds_left > 0, "as the move before"

        ran = await asyncio.to_thread(command, endpoint, "vm", "migrate", "web1", "--to", "node1")
        assert ran.stdout.startswith("web1 moved from node2 to node1 in "), ran
        assert [await ended(client, one) for one in await client.operations(vm="web1")] == [
            ("node2", "node1", OperationState.COMPLETED),
            ("node1", "node2", OperationState.COMPLETED),
        ]


async def ended(client: AsyncClient, one: Operation) -> tuple[str, str, OperationState]:
    over = await client.wait_operation(one.id, timeout_seconds=60)
    return over.source, over.target, over.state


def command(endpoint: str, *words: str) -> subprocess.CompletedProcess[str]:
    return run_command("--endpoint", endpoint, *words)
