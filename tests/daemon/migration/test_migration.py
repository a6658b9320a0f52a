"""Live migration between two daemons through the real tunnel."""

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


def settings(root: Path, name: str, home_relay: str = "", **cluster: object) -> s.Settings:
    """Return settings for a node with its own image and migration ports."""
    (root / name / "data").mkdir(parents=True)
    base = node_settings(root / name, name, bind_address=free_address(), **cluster)
    p2p = replace(base.p2p, bind_address=ANY_PORT)
    transport = replace(base.transport, iroh=s.Iroh(home_relay=home_relay))
    return replace(base, p2p=p2p, transport=transport, migration=s.Migration(bind_address=ANY_PORT))


@pytest.fixture(params=["no relay", "unreachable relay"])
async def root(request: pytest.FixtureRequest) -> AsyncIterator[Path]:
    """Run node1 and node2 in one process, because fake guests cannot leave their process."""
    relay = "" if request.param == "no relay" else f"https://{free_address()}"
    with scratch_directory() as root:
        first = SeedNode(root, settings=settings(root, "node1", relay))
        await first.start()
        token = root / "token"
        token.write_text(await first.token())
        token.chmod(0o600)
        joining = {"join": (first.address(),), "join_token_file": str(token)}
        second = Daemon(settings(root, "node2", relay, **joining))
        await second.start()
        yield root
        await second.stop()
        await first.daemon.stop()


async def test_vm_migrates_to_another_node_and_back(root: Path) -> None:
    disk = root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    endpoint = f"unix://{root}/node1/api.sock"
    async with AsyncClient(endpoint) as client:
        await client.upload_image(disk, "tiny", "1")
        spec = VmSpec(name="web1", image="tiny:1", vcpus=1, memory_mib=128, disk_mib=64)
        await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        await client.wait_vm("web1", [WaitCondition.RUNNING])

        planned = await client.migrate_vm("web1", dry_run=True)
        assert (planned.id, planned.source, planned.target) == ("", "node1", "node2")
        assert planned.progress.bytes_total >= 128 * MIB
        assert planned.seconds_left == 0, "there is no earlier migration to estimate from"

        started = await client.migrate_vm("web1", "node2")
        steps = [step async for step in client.follow_operation(started.id)]
        assert steps[-1].state is OperationState.COMPLETED, steps[-1]
        await client.wait_vm("web1", [WaitCondition.RUNNING])
        assert (await client.vm("web1")).node == "node2"
        with pytest.raises(BlixardError, match="already on node node2") as caught:
            await client.migrate_vm("web1", "node2")
        assert caught.value.code is Code.FAILED_PRECONDITION

        # The VM is now on a different node than the node that plans the migration.
        planned = await client.migrate_vm("web1", dry_run=True)
        assert planned.progress.bytes_total >= 128 * MIB
        assert planned.seconds_left > 0, "the estimate uses the previous migration"

        result = await asyncio.to_thread(
            command, endpoint, "vm", "migrate", "web1", "--to", "node1"
        )
        assert result.stdout.startswith("web1 migrated from node2 to node1 in "), result
        assert [
            await wait_for_outcome(client, operation)
            for operation in await client.operations(vm="web1")
        ] == [
            ("node2", "node1", OperationState.COMPLETED),
            ("node1", "node2", OperationState.COMPLETED),
        ]


async def wait_for_outcome(
    client: AsyncClient, operation: Operation
) -> tuple[str, str, OperationState]:
    finished = await client.wait_operation(operation.id, timeout_seconds=60)
    return finished.source, finished.target, finished.state


def command(endpoint: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_command("--endpoint", endpoint, *arguments)
