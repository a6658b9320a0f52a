"""Load balancing on three daemons with the fake backend.

The daemons share one host, whose counters would be equal for all nodes. The test therefore writes
the samples into each node's recorder.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.wiring import Daemon
from blixard.model.cluster import MemberState, Role
from blixard.model.operation import OperationState
from blixard.model.placement import BalanceMode, PlacementRules
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import BalancingStatusReply
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.reconcile.drain import balancing_loop
from tests.daemon.migration.test_migration import MIB, command, settings
from tests.support.clusters.in_process_node import ROLES
from tests.support.clusters.seed_node import SeedNode
from tests.support.programs.daemon import scratch_directory
from tests.support.usage import manual_sampling, write_recent_usage
from tests.support.waiting import until

pytestmark = pytest.mark.slow
__all__ = ["manual_sampling"]
VMS = ("web1", "web2", "web3", "web4")


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Path, dict[str, Daemon]]]:
    """Run three voters in one process, because fake guests cannot leave their process."""
    monkeypatch.setattr(balancing_loop, "EVALUATION_SECONDS", 0.3)
    with scratch_directory() as root:
        async with AsyncExitStack() as stack:
            seed = SeedNode(root, settings=settings(root, "node1"))
            await seed.start()
            stack.push_async_callback(seed.daemon.stop)
            daemons = {"node1": seed.daemon}
            client = await stack.enter_async_context(AsyncClient(f"unix://{root}/node1/api.sock"))
            for name in ("node2", "node3"):
                token = root / f"{name}.token"
                token.touch(mode=0o600)
                token.write_text((await client.create_enrolment(role=MemberRole.VOTER))[0])
                joining = {"join": (seed.address(),), "join_token_file": str(token)}
                daemons[name] = Daemon(settings(root, name, **joining))
                await daemons[name].start()
                stack.push_async_callback(daemons[name].stop)

            async def has_three_voters() -> bool:
                members = (await client.members()).members
                return all(found.votes and found.state is MemberState.READY for found in members)

            await until(has_three_voters)
            yield root, daemons


async def wait_for_status(client: AsyncClient, text: str) -> BalancingStatusReply:
    """Wait until a new evaluation's message contains `text`."""
    since_ms = unix_ms()

    async def has_message() -> bool:
        evaluation = (await client.balancing_status()).evaluation
        return evaluation.at_ms > since_ms and text in evaluation.message

    await until(has_message, poll_seconds=0.2)
    return await client.balancing_status()


async def test_the_leader_migrates_a_vm_and_the_next_leader_keeps_the_limit(
    cluster: tuple[Path, dict[str, Daemon]],
) -> None:
    root, daemons = cluster
    endpoint = f"unix://{root}/node3/api.sock"

    async def run_cli(*arguments: str) -> str:
        result = await asyncio.to_thread(command, endpoint, "cluster", *arguments)
        assert result.returncode == 0, result
        return result.stdout

    (root / "disk.img").write_bytes(b"x" * MIB)
    async with AsyncClient(endpoint) as client:
        await client.upload_image(root / "disk.img", "tiny", "1")
        for name in VMS:
            spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64)
            await client.create_vm(spec, power=Power.RUNNING, on_node="node2")
            await client.wait_vm(name, [WaitCondition.RUNNING])
            await client.update_vm(VmSpec(name=name), home="*")
        for daemon in daemons.values():
            write_recent_usage(daemon.runtime.node_ctx, dict.fromkeys(VMS, 24))

        options = "--balance-mode recommend --balance-threshold 60 --balance-moves-per-hour 1"
        assert "recommend, from a load of 60 %" in await run_cli("placement", *options.split())
        status = await wait_for_status(client, "overloaded: node2")
        first, second = status.evaluation.recommendations
        assert {first.target, second.target} == {"node1", "node3"}
        assert first.reason in await run_cli("load")
        assert list(await client.operations()) == []

        automatic = PlacementRules(balance_mode=BalanceMode.AUTOMATIC)
        await client.set_placement_rules(automatic, ["balance_mode"])
        status = await wait_for_status(client, "per hour (1) is reached")
        (moved,) = status.migrations
        assert moved.reason.startswith("the CPU load of node node2 has stayed at 96 %")
        operation = await client.wait_operation(moved.operation, timeout_seconds=60)
        assert operation.state is OperationState.COMPLETED
        assert operation.notes[0] == "load balancing: node node2 is overloaded"
        await client.wait_vm(moved.name, [WaitCondition.RUNNING])
        assert (await client.vm(moved.name)).node == moved.target != "node2"
        events = [event async for event in client.audit_events(vm=moved.name)]
        assert sum("reason=load_balancing" in event.fields for event in events) == 1

        await client.transfer_leadership("node2")
        status = await wait_for_status(client, "per hour (1) is reached")
        assert (status.moves_last_hour, status.migrations) == (1, (moved,))
        metrics = await daemons["node2"].runtime.pipeline.metrics_text(ROLES[Role.VIEWER])
        for line in (
            b"blixard_cluster_balancing_moves_last_hour 1.0",
            b"blixard_balancing_recommendations 1.0",
            b'blixard_balancing_nodes{load="overloaded"} 1.0',
        ):
            assert line in metrics

        requested = (await client.balance_cluster(by_load=True)).operation
        assert requested is not None, "the limit applies only to automatic migrations"
        ended = await client.wait_operation(requested.id, timeout_seconds=60)
        assert ended.message == "1 VM migrated"
        await wait_for_status(client, "no node is overloaded")
