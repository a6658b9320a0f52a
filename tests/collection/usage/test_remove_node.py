"""The playbook blixard.core.remove_node. test_guides.py covers the removal of a failed node."""

from __future__ import annotations

import asyncio

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.vm import VmSpec
from tests.collection.conftest import ROOT
from tests.collection.test_rolling_migration_live import MIB, NAMES, Cluster, put_vms, running
from tests.collection.usage.shell import Shell

pytestmark = pytest.mark.long


async def remove(shell: Shell, node: str, *arguments: str, fails: bool = False) -> str:
    return await asyncio.to_thread(
        shell.run,
        *("ansible-playbook", "-i", "hosts.yml", "blixard.core.remove_node"),
        *("-e", f"blixard_remove={node}", *arguments),
        fails=fails,
        ANSIBLE_COLLECTIONS_PATH=str(ROOT),
    )


async def members(client: AsyncClient) -> tuple[str, ...]:
    return tuple(sorted(member.name for member in (await client.members()).members))


async def test_first_node_is_removed_without_data_loss(
    cluster: Cluster, client: AsyncClient, shell: Shell
) -> None:
    homes = await put_vms(client, cluster.root)
    off = VmSpec(name="off", image="tiny:1", vcpus=1, memory_mib=128)
    await client.create_vm(off, on_node="node1")
    (cluster.root / "rare.img").write_bytes(b"r" * MIB)
    await client.upload_image(cluster.root / "rare.img", "rare", "1")
    assert (await client.image("rare")).holders == ("node1",)

    assert "node1 was removed" in await remove(shell, "node1", "--limit", "node1,node2")

    async with AsyncClient(cluster.endpoints["node2"], timeout=60) as other:
        assert await members(other) == ("node2", "node3")
        assert (await running(other)).keys() == homes.keys()
        assert {vm.spec.name for vm in await other.list_vms()} == {*homes, "off"}
        assert (await other.image("rare")).holders == ("node2",)


async def test_check_mode_refusals_and_a_second_run_change_nothing(
    cluster: Cluster, client: AsyncClient, shell: Shell
) -> None:
    homes = await put_vms(client, cluster.root)
    plan = await remove(shell, "node3", "--check")
    assert "db1" in plan
    assert "node3 would be removed" in plan
    lost = await remove(shell, "node3", "-e", "blixard_data_lost=true", fails=True)
    assert "node3 is still reachable" in lost
    assert "Cannot remove node3" in await remove(shell, "node3", "--limit", "node3", fails=True)
    assert (await members(client), await running(client)) == (NAMES, homes)

    await remove(shell, "node3")
    again = await remove(shell, "node3")
    assert "node3 is not in the cluster (nodes: node1, node2)" in again
    assert again.count("changed=0") == len(NAMES)
