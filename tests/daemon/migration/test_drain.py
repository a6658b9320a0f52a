"""Draining a node and returning its VMs, with two daemons and the CLI."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from blixard.client.aio import AsyncClient
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState, PlannedWay, Unmovable
from blixard.model.placement import NodeState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.daemon.migration.test_migration import MIB
from tests.support.clusters.operated import OperatedCluster

pytestmark = pytest.mark.slow
VMS = ("web1", "web2", "web3")


@pytest.fixture
async def client(new_cluster: OperatedCluster) -> AsyncIterator[AsyncClient]:
    """Return a client of node2, which is a follower. The VMs run on node1."""
    await new_cluster.start_voters(2)
    disk = new_cluster.root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    async with AsyncClient(new_cluster["node2"].endpoint) as client:
        await client.upload_image(disk, "tiny", "1")
        for name in VMS:
            spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64)
            await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        for name in VMS:
            await client.wait_vm(name, [WaitCondition.RUNNING])
        yield client


async def vm_nodes(client: AsyncClient) -> set[str]:
    return {(await client.vm(name)).node for name in VMS}


@pytest.mark.real_time
async def test_drain_migrates_all_vms_away_and_return_brings_them_back(
    new_cluster: OperatedCluster, client: AsyncClient
) -> None:
    async def run_cli(*arguments: str) -> list[str]:
        result = await new_cluster.command(*arguments)
        assert result.returncode == 0, result
        return result.stdout.splitlines()

    plan = await client.drain_node("node1", dry_run=True)
    assert plan.operation is not None
    assert plan.operation.progress.bytes_total >= 3 * 64 * MIB, "the estimate comes from node1"
    assert [step.target for step in plan.operation.steps] == ["node2"] * 3

    *steps, outcome = await run_cli("node", "drain", "node1", "--reason", "new kernel")
    assert sorted(steps) == [f"{name} is on node2" for name in VMS]
    assert outcome.startswith("drain of node1 is done in ")
    assert await vm_nodes(client) == {"node2"}
    states = {node.name: node.state for node in (await client.nodes()).nodes}
    assert states == {"node1": NodeState.DRAINED, "node2": NodeState.ACTIVE}

    with pytest.raises(BlixardError, match="cordoned"):
        await client.migrate_vm("web1", "node1")
    assert await run_cli("node", "uncordon", "node1") == ["node1 is uncordoned and accepts VMs"]
    *steps, outcome = await run_cli("node", "return", "node1")
    assert sorted(steps) == [f"{name} is on node1" for name in VMS]
    assert await vm_nodes(client) == {"node1"}
    assert await run_cli("node", "return", "node1") == ["no VM needs to return to node1"]


@pytest.mark.long
async def test_a_cordon_admits_only_the_named_vms(client: AsyncClient) -> None:
    assert (await client.cordon_node("node2", admitted_vms=["web1", "new"])).changed
    assert not (await client.cordon_node("node2", admitted_vms=["new", "web1"])).changed
    spec = VmSpec(name="new", image="tiny:1", memory_mib=64)
    await client.create_vm(spec, power=Power.RUNNING, on_node="node2")
    await client.wait_vm("new", [WaitCondition.RUNNING])
    await client.wait_operation((await client.migrate_vm("web1", "node2")).id, timeout_seconds=60)
    assert (await client.vm("web1")).node == "node2"
    with pytest.raises(BlixardError, match="cordoned"):
        await client.migrate_vm("web2", "node2")

    await client.uncordon_node("node2")
    node = (await client.cordon_node("node2")).node
    assert node is not None and not node.admitted_vms


@pytest.mark.long
async def test_cancelled_drain_uncordons_the_node(client: AsyncClient) -> None:
    started = await client.drain_node("node1", at_once=1)
    again = await client.drain_node("node1")
    assert started.operation is not None and again.operation is not None
    assert (again.changed, again.operation.id) == (False, started.operation.id)
    await client.cancel_operation(started.operation.id)
    finished = await client.wait_operation(started.operation.id, timeout_seconds=60)
    assert finished.state is OperationState.CANCELLED
    assert {step.way for step in finished.steps} == {PlannedWay.LIVE}
    assert {node.state for node in (await client.nodes()).nodes} == {NodeState.ACTIVE}
    for name in VMS:
        await client.wait_vm(name, [WaitCondition.RUNNING])


@pytest.mark.long
async def test_unmigratable_vm_is_stopped_until_the_node_is_uncordoned(
    client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = (await client.vm("web2")).uuid

    async def blocker(self: FakeMigration, uuid: str) -> str:
        return "it has a host passthrough device" if uuid == stuck else ""

    monkeypatch.setattr(FakeMigration, "live_migration_blocker", blocker)
    await client.create_snapshot("web1", "before")  # a snapshot does not block the drain
    await client.wait_snapshot("web1", "before")
    with pytest.raises(BlixardError, match="VM web2 cannot be live-migrated") as caught:
        await client.drain_node("node1")
    assert "web1" not in caught.value.message
    assert {node.state for node in (await client.nodes()).nodes} == {NodeState.ACTIVE}

    started = await client.drain_node("node1", unmovable=Unmovable.SHUT_DOWN)
    assert started.operation is not None
    finished = await client.wait_operation(started.operation.id, timeout_seconds=60)
    assert finished.state is OperationState.COMPLETED, finished
    assert {step.name: step.way for step in finished.steps} == {
        "web1": PlannedWay.LIVE,
        "web2": PlannedWay.SHUT_DOWN,
        "web3": PlannedWay.LIVE,
    }
    assert {node.name: node.state for node in (await client.nodes()).nodes}["node1"] == "drained"
    with pytest.raises(BlixardError, match="VM web2 is off, and node node1 is cordoned"):
        await client.start_vm("web2")

    await client.uncordon_node("node1")
    await client.wait_vm("web2", [WaitCondition.RUNNING])
    assert [(await client.vm(name)).node for name in VMS] == ["node2", "node1", "node2"]
