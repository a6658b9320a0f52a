"""Dry runs of moves: what the VM's node says of its disks, and what is said without that."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import unresponsive_error
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, PlannedWay, Unmovable
from blixard.model.operation import OperationState as S
from blixard.model.placement import RoomRecord
from blixard.model.vm import DesiredState, DiskSpec, WaitCondition
from blixard.services.migration.estimate import measure_for_migration, with_estimate
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import advance_migration, begin_migration, migration_record

MIB = 1 << 20
DRAIN = "NodeService/DrainNode"
PLAN = r.MigrateVmRequest(vm_name="web1", dry_run=True)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """With a VM that runs, has a volume and 3 MiB on its disk, and another node to go to."""
    node = InProcessNode(tmp_path)
    await node.start()
    await node.upload(b"x" * 4096)
    disks = (DiskSpec(volume="data", size_mib=1),)
    await node.apply(image="tiny:1", memory_mib=128, disks=disks, state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.join(2)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n2")), "n2")
    files = node.pipeline._node_ctx.files
    (files.vm(node.vm("web1").uuid).directory / "written").write_bytes(b"x" * 2 * MIB)
    files.volume(node.state.volumes["data"].uuid).write_bytes(b"x" * MIB)
    yield node
    await node.stop()


async def test_disks_and_memory_are_counted(node: InProcessNode) -> None:
    reply = await node.call("VmService/MigrateVm", PLAN)
    total = reply.operation.progress.bytes_total
    assert 131 * MIB <= total < 131.5 * MIB
    assert reply.operation.seconds_left == 0, "no VM has moved yet"
    assert "n2 fetches the image tiny:1 first (4.0 KiB)" in reply.operation.notes
    assert not node.state.operations


@pytest.mark.parametrize("answers", [True, False])
async def test_the_vms_node_is_asked(node: InProcessNode, answers: bool) -> None:
    """As n2 does where it leads."""
    asked = []

    async def ask(name: str, request: Value) -> Value:
        asked.append((name, request))
        if not answers:
            raise BlixardError(Code.UNAVAILABLE, "n1 is busy")
        return r.MeasureVmReply(disk_bytes=5)

    node_ctx = dataclasses.replace(node.pipeline._node_ctx, node="n2", call_peer=ask)
    planned = migration_record("", node.vm("web1").uuid, source="n1", target="n2")
    found, _ = with_estimate(
        node_ctx.state, planned, await measure_for_migration(node_ctx, planned)
    )
    assert found.progress.bytes_total == (5 if answers else 0)
    assert asked == [("n1", r.MeasureVmRequest(name="web1"))]


async def test_a_guest_that_cannot_move_while_it_runs_is_refused_at_once(
    node: InProcessNode,
) -> None:
    await node.apply("web2", image="tiny:1", state=DesiredState.STARTED)
    await node.wait("web2", WaitCondition.RUNNING)
    taken = r.CreateVmSnapshotRequest(name="web2", snapshot="s")
    await node.call("VmService/CreateVmSnapshot", taken)
    waited = r.WaitVmSnapshotRequest(name="web2", snapshot="s", timeout_seconds=60)
    await node.call("VmService/WaitVmSnapshot", waited)
    for dry_run in (True, False):
        move = r.MigrateVmRequest(vm_name="web2", dry_run=dry_run)
        with pytest.raises(BlixardError, match=r"not while it runs: .*snapshot") as caught:
            await node.call("VmService/MigrateVm", move)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "offline")
    assert not node.state.operations
    with pytest.raises(BlixardError, match=r"delete its snapshots, or .* migrate web2 --offline"):
        await node.call(DRAIN, r.DrainNodeRequest(name="n1"))
    offline = r.MigrateVmRequest(vm_name="web2", dry_run=True, offline=True)
    assert (await node.call("VmService/MigrateVm", offline)).operation.target == "n2"


async def test_a_call_that_is_repeated_begins_no_second_move(node: InProcessNode) -> None:
    move, request_id = r.MigrateVmRequest(vm_name="web1"), node.new_id()
    first, second = [
        await node.call("VmService/MigrateVm", move, request_id=request_id) for _ in range(2)
    ]
    assert first.operation.id == second.operation.id
    with pytest.raises(BlixardError, match="is on its way from n1 to n2"):
        await node.call("VmService/MigrateVm", move)


async def test_what_an_earlier_move_has_left_is_waited_for(node: InProcessNode) -> None:
    """A VM that goes there and back is faster than the node that it has just left."""
    await begin_migration(node, "web1", "0000000a", target="n2", way=MigrationWay.LIVE)
    await advance_migration(node, "0000000a", "n2", S.PREPARING, S.FAILED)
    assert node.state.operations["0000000a"].leftovers == ("n2",)
    async with asyncio.TaskGroup() as group:
        moving = group.create_task(node.call("VmService/MigrateVm", PLAN))
        await asyncio.wait({moving}, timeout=0.1)
        await node.propose(c.TidyOperation(id="0000000a", node="n2"), "n2")
    assert moving.result().operation.target == "n2"


async def test_a_vms_moves_are_found_by_its_name_of_now(node: InProcessNode) -> None:
    await begin_migration(node, "web1", "0000000a", target="n2", way=MigrationWay.LIVE)
    await node.call("VmService/RenameVm", r.RenameVmRequest(name="web1", new_name="shop"))

    async def found(name: str) -> list[str]:
        asked = r.ListOperationsRequest(vm_name=name)
        reply = await node.call("OperationService/ListOperations", asked)
        return [one.name for one in reply.operations]

    assert [await found(name) for name in ("shop", "web1", "")] == [["web1"]] * 3


async def test_it_is_no_question_for_users(node: InProcessNode) -> None:
    with pytest.raises(BlixardError, match=r"cluster\.migrate|daemon of a member"):
        await node.call("OperationService/MeasureVm", r.MeasureVmRequest(name="web1"))


@pytest.mark.parametrize("target", ["", "n2"])
async def test_the_targets_disk_has_room_for_the_files(node: InProcessNode, target: str) -> None:
    """The volume, the disk, and the image that is not there yet."""
    move = r.MigrateVmRequest(vm_name="web1", target_node_id=target)
    room = RoomRecord(node="n2", disk_mib=10, free_mib=3)
    await node.propose(c.ReportRoom(room=room), "n2")
    for dry_run in (True, False):
        with pytest.raises(BlixardError, match="n2 has 3 MiB for more: the files of VM web1 need"):
            await node.call("VmService/MigrateVm", replace(move, dry_run=dry_run))
    await node.propose(c.ReportRoom(room=replace(room, free_mib=4)), "n2")
    begun = (await node.call("VmService/MigrateVm", move)).operation
    assert (begun.target, begun.progress.bytes_total // MIB) == ("n2", 3)


async def test_a_hung_guest_is_unmovable(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hung(self: object, uuid: str) -> str:
        raise unresponsive_error("its QEMU process is stopped (SIGSTOP)")

    monkeypatch.setattr(FakeMigration, "live_migration_blocker", hung)
    for offline in (False, True):
        with pytest.raises(BlixardError, match="VM web1 cannot migrate: its QEMU process is stop"):
            await node.call("VmService/MigrateVm", replace(PLAN, offline=offline))
    drain = r.DrainNodeRequest(name="n1", dry_run=True, unmovable=Unmovable.SHUT_DOWN)
    (step,) = (await node.call(DRAIN, drain)).operation.steps
    assert (step.way, "SIGSTOP" in step.reason) == (PlannedWay.SHUT_DOWN, True)


async def test_a_clone_and_a_resize_name_the_migration_that_has_the_vm(node: InProcessNode) -> None:
    begun = (await node.call("VmService/MigrateVm", r.MigrateVmRequest(vm_name="web1"))).operation
    with pytest.raises(BlixardError, match=f"operation {begun.id}"):
        await node.apply("web2", clone_of="web1")
    grow = c.ChangeVolume(
        name="data", expect_revision=node.state.volumes["data"].revision, size_mib=2
    )
    assert f"operation {begun.id}" in (await node.propose(grow)).message
