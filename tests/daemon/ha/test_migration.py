"""Live migration of an armed VM, between three daemons in one process."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.host.facts import boot_id
from blixard.daemon.wiring import Daemon
from blixard.guard.files import GuardFiles
from blixard.model.operation import OperationState
from blixard.model.vm import VmState
from tests.daemon.ha.test_self_fencing import create_armed_vm, until_armed
from tests.daemon.migration.test_migration import settings
from tests.support.clusters.seed_node import SeedNode
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.long]


async def test_arming_follows_a_vm_to_another_node_and_back() -> None:
    async with AsyncExitStack() as stack:
        root = stack.enter_context(scratch_directory())
        first = SeedNode(root, settings=settings(root, "node1"))
        await first.start()
        stack.push_async_callback(first.daemon.stop)
        for name in ("node2", "node3"):
            token = root / f"{name}.token"
            token.write_text(await first.token())
            token.chmod(0o600)
            joining = {"join": (first.address(),), "join_token_file": str(token)}
            daemon = Daemon(settings(root, name, **joining))
            await daemon.start()
            stack.push_async_callback(daemon.stop)
        client = await stack.enter_async_context(AsyncClient(f"unix://{root}/node1/api.sock"))
        uuid = await create_armed_vm(client, root, "node2")

        def listed_on() -> set[str]:
            lists = {
                name: GuardFiles(root / name, boot_id()).read_instructions()
                for name in ("node2", "node3")
                if (root / name / "guard/instructions").exists()
            }
            return {name for name, guests in lists.items() if uuid in guests.guarded | guests.lost}

        for target in ("node3", "node2"):
            started = await client.migrate_vm("web1", target)
            steps = [step async for step in client.follow_operation(started.id)]
            assert steps[-1].state is OperationState.COMPLETED, steps[-1]
            await until_armed(client, target)
            assert target in listed_on()

            async def has_left_the_source() -> bool:
                return len(listed_on()) == 1

            await until(has_left_the_source)
            assert (await client.vm("web1")).status.state is VmState.RUNNING
        await client.delete_vm("web1", force=True)

        async def is_unlisted() -> bool:
            return not listed_on()

        await until(is_unlisted)
