"""A node is emptied and filled again by two daemons, as people have it done."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState, PlannedWay, Unmovable
from blixard.model.placement import NodeState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.daemon.migration.test_migration import MIB, command, root

pytestmark = pytest.mark.slow
__all__ = ["root"]
VMS = ("web1", "web2", "web3")


@pytest.fixture
async def client(root: Path) -> AsyncIterator[AsyncClient]:
    """Of node2, which does not lead; the VMs of node1 run."""
    disk = root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    async with AsyncClient(f"unix://{root}/node2/api.sock") as client:
        await client.upload_image(disk, "tiny", "1")
        for name in VMS:
            spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64)
            await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        for name in VMS:
            await client.wait_vm(name, [WaitCondition.RUNNING])
        yield client


async def where(client: AsyncClient) -> set[str]:
    return {(await client.vm(name)).node for name in VMS}


async def test_a_node_is_emptied_and_gets_its_vms_back(root: Path, client: AsyncClient) -> None:
    async def said(*words: str) -> list[str]:
        ran = await asyncio.to_thread(command, f"unix://{root}/node1/api.sock", *words)
        assert ran.returncode == 0, ran
        return ran.stdout.splitlines()

    plan = await client.drain_node("node1", dry_run=True)
    assert plan.operation is not None
    assert plan.operation.progress.bytes_total >= 3 * 64 * MIB, "node1 was asked"
    assert [step.target for step in plan.operation.steps] == ["node2"] * 3

    *each, outcome = await said("node", "drain", "node1", "--reason", "new kernel")
    assert sorted(each) == [f"{name} is on node2" for name in VMS]
    assert outcome.startswith("drain of node1 is done in ")
    assert await where(client) == {"node2"}
    states = {one.name: one.state for one in (await client.nodes()).nodes}
    assert states == {"node1": NodeState.DRAINED, "node2": NodeState.ACTIVE}

    with pytest.raises(BlixardError, match="cordoned"):
        await client.migrate_vm("web1", "node1")
    assert await said("node", "uncordon", "node1") == ["node1 takes VMs"]
    *each, outcome = await said("node", "return", "node1")
    assert sorted(each) == [f"{name} is on node1" for name in VMS]
    assert await where(client) == {"node1"}
    assert await said("node", "return", "node1") == ["no VM is to return to node1"]


async def test_a_drain_that_is_cancelled_ends_and_the_node_takes_vms(client: AsyncClient) -> None:
    begun = await client.drain_node("node1", at_once=1)
    again = await client.drain_node("node1")
    assert begun.operation is not None and again.operation is not None
    assert (again.changed, again.operation.id) == (False, begun.operation.id)
    await client.cancel_operation(begun.operation.id)
    over = await client.wait_operation(begun.operation.id, timeout_seconds=60)
    assert over.state is OperationState.CANCELLED
    assert {step.way for step in over.steps} == {PlannedWay.LIVE}
    assert {one.state for one in (await client.nodes()).nodes} == {NodeState.ACTIVE}
    for name in VMS:
        await client.wait_vm(name, [WaitCondition.RUNNING])


async def test_who_cannot_move_is_off_while_the_node_is_away(client: AsyncClient) -> None:
    await client.create_snapshot("web2", "before")
    await client.wait_snapshot("web2", "before")
    with pytest.raises(BlixardError, match="VM web2 cannot move while it runs") as caught:
        await client.drain_node("node1")
    assert "web1" not in caught.value.message
    assert {one.state for one in (await client.nodes()).nodes} == {NodeState.ACTIVE}

    begun = await client.drain_node("node1", unmovable=Unmovable.SHUT_DOWN)
    assert begun.operation is not None
    over = await client.wait_operation(begun.operation.id, timeout_seconds=60)
    assert over.state is OperationState.COMPLETED, over
    assert {step.name: step.way for step in over.steps} == {
        "web1": PlannedWay.LIVE,
        "web2": PlannedWay.SHUT_DOWN,
        "web3": PlannedWay.LIVE,
    }
    assert {one.name: one.state for one in (await client.nodes()).nodes}["node1"] == "drained"
    with pytest.raises(BlixardError, match="VM web2 is off, and node node1 is cordoned"):
        await client.start_vm("web2")

    await client.uncordon_node("node1")
    await client.wait_vm("web2", [WaitCondition.RUNNING])
    assert [(await client.vm(name)).node for name in VMS] == ["node2", "node1", "node2"]
