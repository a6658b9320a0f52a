"""A port forward follows its VM to another daemon."""

from __future__ import annotations

import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.wiring import Daemon
from blixard.model.operation import OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.daemon.migration.test_migration import settings
from tests.services.vm.test_nat import is_open, nat, port, soon
from tests.support.clusters.seed_node import SeedNode
from tests.support.programs.daemon import scratch_directory

__all__ = ["port"]

pytestmark = pytest.mark.slow


async def test_forwarded_port_is_opened_on_the_migration_target(port: int) -> None:
    """Both nodes share a host, so the target can bind the port only after the source closes it."""
    with scratch_directory() as root:
        first = SeedNode(root, settings=settings(root, "node1"))
        await first.start()
        token, disk = root / "token", root / "disk.img"
        token.write_text(await first.token())
        token.chmod(0o600)
        disk.write_bytes(b"x" * 4096)
        second = Daemon(
            settings(root, "node2", join=(first.address(),), join_token_file=str(token))
        )
        await second.start()
        try:
            async with AsyncClient(f"unix://{root}/node1/api.sock") as client:
                await client.upload_image(disk, "tiny", "1")
                spec = VmSpec(name="web1", image="tiny", memory_mib=128, nics=nat(port))
                await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
                await client.wait_vm("web1", [WaitCondition.RUNNING])
                await soon(lambda: is_open(port))
                started = await client.migrate_vm("web1", "node2")
                finished = await client.wait_operation(started.id, timeout_seconds=60)
                assert finished.state is OperationState.COMPLETED
        finally:
            await first.daemon.stop()
        await soon(lambda: is_open(port))
        await second.stop()
        assert not is_open(port)
