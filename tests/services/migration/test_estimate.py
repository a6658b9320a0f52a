"""Migration planning: size estimates from the VM's node, and early refusals."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import unresponsive_error
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import MigrationWay, PlannedWay, Unmovable
from blixard.model.operation import OperationState as S
from blixard.model.placement import RoomRecord
from blixard.model.pool import PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.pools import ReportPool
from blixard.model.vhost import KERNEL_FEATURES
from blixard.model.vm import DesiredState, DiskSpec, WaitCondition
from blixard.services.migration.estimate import measure_for_migration, with_estimate
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import advance_migration, begin_migration, migration_record

MIB = 1 << 20
DRAIN = "NodeService/DrainNode"
PLAN = r.MigrateVmRequest(vm_name="web1", dry_run=True)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node whose running VM has 3 MiB in its disk and volume, and a second node."""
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
    assert reply.operation.seconds_left == 0, "no earlier migration gives a rate"
    assert "n2 must first fetch image tiny:1 (4.0 KiB)" in reply.operation.notes
    assert not node.state.operations


@pytest.mark.parametrize("is_reachable", [True, False])
async def test_leader_requests_the_disk_size_from_the_vms_node(
    node: InProcessNode, is_reachable: bool
) -> None:
    """The test acts as n2 when n2 is the leader."""
    requests = []

    async def call_peer(name: str, request: Value) -> Value:
        requests.append((name, request))
        if not is_reachable:
            raise BlixardError(Code.UNAVAILABLE, "n1 is busy")
        return r.MeasureVmReply(disk_bytes=5)

    node_ctx = dataclasses.replace(node.pipeline._node_ctx, node="n2", call_peer=call_peer)
    planned = migration_record("", node.vm("web1").uuid, source="n1", target="n2")
    estimated, _ = with_estimate(
        node_ctx.state, planned, await measure_for_migration(node_ctx, planned)
    )
    assert estimated.progress.bytes_total == (5 if is_reachable else 0)
    assert requests == [("n1", r.MeasureVmRequest(name="web1"))]


async def test_snapshots_prevent_a_live_migration_only_with_shared_and_local_disks(
    node: InProcessNode, tmp_path: Path
) -> None:
    (path := tmp_path / "nas").mkdir()
    spec = PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True)
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest("shared", 1, pool="nas"))
    disks = (DiskSpec(volume="shared"),)
    await node.apply("web2", image="tiny:1", disks=disks, state=DesiredState.STARTED)
    await node.wait("web2", WaitCondition.RUNNING)
    pool = node.state.pools["nas"]
    own = pool.reports["n1"]
    for name, token, seen in (("n2", "other", own.token), ("n1", own.token, "other")):
        report = ReportPool("nas", pool.id, replace(own, token=token), seen_tokens=(seen,))
        assert (await node.propose(report, name)).code is None
    for name in ("web1", "web2"):
        snapshot = r.CreateVmSnapshotRequest(name=name, snapshot="s")
        await node.call("VmService/CreateVmSnapshot", snapshot)
        wait = r.WaitVmSnapshotRequest(name=name, snapshot="s", timeout_seconds=60)
        await node.call("VmService/WaitVmSnapshot", wait)
    plan = await node.call("VmService/MigrateVm", PLAN)
    assert plan.operation.way is MigrationWay.LIVE
    for dry_run in (True, False):
        migrate = r.MigrateVmRequest(vm_name="web2", dry_run=dry_run)
        with pytest.raises(
            BlixardError, match=r"cannot be live-migrated, only migrated offline: .*snapshot"
        ) as caught:
            await node.call("VmService/MigrateVm", migrate)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "offline")
        assert caught.value.reason == Reason.OFFLINE_ONLY
    assert not node.state.operations
    with pytest.raises(
        BlixardError, match=r"delete the VM's snapshots, or .* migrate web2 --offline"
    ):
        await node.call(DRAIN, r.DrainNodeRequest(name="n1"))
    offline = r.MigrateVmRequest(vm_name="web2", dry_run=True, offline=True)
    assert (await node.call("VmService/MigrateVm", offline)).operation.target == "n2"


async def test_repeated_request_starts_no_second_migration(node: InProcessNode) -> None:
    migrate, request_id = r.MigrateVmRequest(vm_name="web1"), node.new_id()
    first, second = [
        await node.call("VmService/MigrateVm", migrate, request_id=request_id) for _ in range(2)
    ]
    assert first.operation.id == second.operation.id
    with pytest.raises(BlixardError, match="is being migrated from n1 to n2"):
        await node.call("VmService/MigrateVm", migrate)


async def test_migration_waits_for_the_cleanup_of_an_earlier_one(node: InProcessNode) -> None:
    """A VM may be sent back before its previous node has removed the old files."""
    await begin_migration(node, "web1", "0000000a", target="n2", way=MigrationWay.LIVE)
    await advance_migration(node, "0000000a", "n2", S.PREPARING, S.FAILED)
    assert node.state.operations["0000000a"].leftovers == ("n2",)
    async with asyncio.TaskGroup() as group:
        migration = group.create_task(node.call("VmService/MigrateVm", PLAN))
        await asyncio.wait({migration}, timeout=0.1)
        await node.propose(c.TidyOperation(id="0000000a", node="n2"), "n2")
    assert migration.result().operation.target == "n2"


async def test_migrations_of_a_renamed_vm_are_found_by_both_names(node: InProcessNode) -> None:
    await begin_migration(node, "web1", "0000000a", target="n2", way=MigrationWay.LIVE)
    await node.call("VmService/RenameVm", r.RenameVmRequest(name="web1", new_name="shop"))

    async def operation_names(name: str) -> list[str]:
        request = r.ListOperationsRequest(vm_name=name)
        reply = await node.call("OperationService/ListOperations", request)
        return [operation.name for operation in reply.operations]

    assert [await operation_names(name) for name in ("shop", "web1", "")] == [["web1"]] * 3


async def test_unknown_operation_is_reported_with_its_reason(node: InProcessNode) -> None:
    with pytest.raises(BlixardError) as caught:
        await node.call("OperationService/GetOperation", r.GetOperationRequest(id="0000000f"))
    assert (caught.value.code, caught.value.reason) == (Code.NOT_FOUND, Reason.OPERATION_NOT_FOUND)


async def test_users_cannot_call_measure_vm(node: InProcessNode) -> None:
    with pytest.raises(BlixardError, match=r"cluster\.migrate|daemon of a member"):
        await node.call("OperationService/MeasureVm", r.MeasureVmRequest(name="web1"))


@pytest.mark.parametrize("target", ["", "n2"])
async def test_target_needs_disk_space_for_the_files_of_the_vm(
    node: InProcessNode, target: str
) -> None:
    """The files are the volume, the root disk, and the image that the target lacks."""
    migrate = r.MigrateVmRequest(vm_name="web1", target_node_id=target)
    disk_report = RoomRecord(node="n2", disk_mib=10, free_mib=3)
    await node.propose(c.ReportRoom(room=disk_report), "n2")
    for dry_run in (True, False):
        with pytest.raises(BlixardError, match="n2 has 3 MiB available: the files of VM web1 need"):
            await node.call("VmService/MigrateVm", replace(migrate, dry_run=dry_run))
    await node.propose(c.ReportRoom(room=replace(disk_report, free_mib=4)), "n2")
    begun = (await node.call("VmService/MigrateVm", migrate)).operation
    assert (begun.target, begun.progress.bytes_total // MIB) == ("n2", 3)


async def test_hung_guest_is_unmovable(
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


async def test_clone_and_resize_errors_name_the_running_migration(node: InProcessNode) -> None:
    begun = (await node.call("VmService/MigrateVm", r.MigrateVmRequest(vm_name="web1"))).operation
    with pytest.raises(BlixardError, match=f"operation {begun.id}"):
        await node.apply("web2", clone_of="web1")
    grow = c.ChangeVolume(
        name="data", expect_revision=node.state.volumes["data"].revision, size_mib=2
    )
    assert f"operation {begun.id}" in (await node.propose(grow)).message


async def test_guest_avoids_a_kernel_only_if_it_uses_a_vhost_feature_that_the_kernel_lacks(
    node: InProcessNode,
) -> None:
    linux_6_1, older = 0x33D008000, node.state.nodes["n2"]
    assert older.offer
    older = replace(older, offer=replace(older.offer, vhost_features=linux_6_1))
    await node.propose(c.PutNode(node=older), "n2")
    node.backend.faults.vhost_features = linux_6_1
    assert (await node.call("VmService/MigrateVm", PLAN)).operation.way is MigrationWay.LIVE

    node.backend.faults.vhost_features |= KERNEL_FEATURES["VIRTIO_F_RING_RESET"]
    for method, request in (("VmService/MigrateVm", PLAN), (DRAIN, r.DrainNodeRequest(name="n1"))):
        with pytest.raises(BlixardError, match="RING_RESET, which vhost-net on node n2 lacks"):
            await node.call(method, request)
    offline = await node.call("VmService/MigrateVm", replace(PLAN, offline=True))
    assert offline.operation.target == "n2"
