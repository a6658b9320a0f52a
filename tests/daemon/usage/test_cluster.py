"""Usage in clusters of real daemons, which sample every ten seconds."""

from __future__ import annotations

import asyncio
from itertools import groupby
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import GetUsageReply
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import host, join
from tests.daemon.cluster.test_witness import start_witness
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.slow]


def nodes_of(reply: GetUsageReply) -> list[str]:
    """Return the nodes on which a VM ran, in order."""
    return [node for node, _ in groupby(point.node for point in reply.points)]


async def wait_for_nodes(client: AsyncClient, *nodes: str, missing: tuple[str, ...] = ()) -> None:
    async def has_nodes() -> bool:
        reply = await client.vm_usage("web")
        return (nodes_of(reply), reply.missing_nodes) == ([*nodes], missing)

    await until(has_nodes, poll_seconds=0.5)


async def create_vm(client: AsyncClient, directory: Path, node: str) -> None:
    (directory / "disk.raw").write_bytes(bytes(1 << 20))
    await client.upload_image(directory / "disk.raw", "tiny", "1")
    vm = VmSpec(name="web", image="tiny:1", memory_mib=64)
    await client.create_vm(vm, power=Power.RUNNING, on_node=node)
    await client.wait_vm("web", [WaitCondition.RUNNING])


async def test_the_history_follows_a_failover_and_survives_a_kill() -> None:
    """Fake guests cannot migrate between processes; tests/system/lab/test_usage.py covers that."""
    with scratch_directory() as root:
        async with (
            Cluster(root, size=1, agents=1) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
            AsyncClient(cluster.endpoint("a1")) as on_agent,
        ):

            async def is_replicated() -> bool:
                replication = (await client.vm("web")).status.protection
                return replication is not None and not replication.late

            async def is_unreachable() -> bool:
                return any(node.silent_since_ms for node in (await client.nodes()).nodes)

            await create_vm(client, root, "a1")
            await client.update_vm(VmSpec(name="web", protect=Protect(copies=1)))
            await wait_for_nodes(client, "a1")
            newest = await on_agent.list_usage()
            assert [(vm.name, vm.usage.node) for vm in newest.vms] == [("web", "a1")]
            await until(is_replicated, poll_seconds=0.5)

            cluster.freeze("a1")
            await wait_for_nodes(client, missing=("a1",))
            await cluster.kill("a1")
            await until(is_unreachable, poll_seconds=0.5)
            await client.recover_vm("web", host_is_off=True)
            await wait_for_nodes(client, "n1", missing=("a1",))
            await cluster.start_member("a1")
            await wait_for_nodes(on_agent, "a1", "n1")


async def test_a_witness_reports_its_host_and_serves_the_usage_of_vms(
    daemons: Daemons, tmp_path: Path
) -> None:
    n1, n2 = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    witness = await asyncio.to_thread(start_witness, daemons)
    for joining in (n2, witness):
        await join(n1, joining, MemberRole.VOTER)
    async with AsyncClient(n1.endpoint) as on_n1, AsyncClient(witness.endpoint) as on_witness:
        await create_vm(on_n1, tmp_path, "n1")
        await wait_for_nodes(on_witness, "n1")

        async def lists_all_hosts() -> bool:
            return [usage.node for usage in (await on_n1.list_usage()).hosts] == ["n1", "n2", "w"]

        await until(lists_all_hosts, poll_seconds=0.5)
        assert (await on_n1.node_usage("w")).points
