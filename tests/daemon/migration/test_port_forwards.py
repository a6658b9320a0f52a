"""A forwarded port goes with its VM from one daemon to another."""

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


async def test_a_port_is_opened_where_its_vm_goes(port: int) -> None:
    """Both nodes are on one host, so the second gets the port only once the first lets go."""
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
                begun = await client.migrate_vm("web1", "node2")
                over = await client.wait_operation(begun.id, timeout_seconds=60)
                assert over.state is OperationState.COMPLETED
        finally:
            await first.daemon.stop()
        await soon(lambda: is_open(port))
        await second.stop()
        assert not is_open(port)
