"""A disk that has existed stays lost until a restore or a request for a blank disk replaces it."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.problem import Problem
from blixard.model.replicated.records import VmReport
from blixard.model.vm import DesiredState, SnapshotState, VmState, WaitCondition
from blixard.model.volume import DeletionProtection, VolumeReport, VolumeState
from blixard.state.tables import vms as vm_table
from blixard.state.vm.lost_disks import assume_all_created, has_had_root_disk, lost_disks
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.remedies import find
from tests.support.vm.backups import back_up, disk, disks, expect_error, init, restore, volume


async def problems(node: InProcessNode) -> tuple[Problem, ...]:
    reply: r.ListProblemsReply = await node.call(
        "ProblemService/ListProblems", r.ListProblemsRequest()
    )
    return reply.problems


async def lose(node: InProcessNode, *paths: Path) -> None:
    """Remove disks of the stopped VM, whose domain stays."""
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)
    for path in paths:
        path.rename(path.with_suffix(".away"))
    await node.apply(state=DesiredState.STARTED)
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    assert len(lost_disks(node.vm("web1"))) == len(paths)


async def reinstall(node: InProcessNode) -> None:
    """Restart the node with its state, but without domains, disks and images."""
    await node.stop()
    for name in ("fake", "vms", "volumes", "images"):
        shutil.rmtree(node.root / name, ignore_errors=True)
    (node.root / "vms").mkdir()
    await node.start()


async def start(node: InProcessNode, name: str = "web1") -> None:
    await node.apply(name, state=DesiredState.STARTED)
    await node.wait(name, WaitCondition.RUNNING)


async def recreate(node: InProcessNode, **fields: Any) -> bool:
    reply = await node.call("VmService/RecreateVmDisk", r.RecreateVmDiskRequest("web1", **fields))
    return bool(reply.changed)


async def take_snapshot(node: InProcessNode) -> None:
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "s1"))
    await node.until(lambda: node.vm("web1").kept_snapshots[0].state is SnapshotState.READY)


async def test_vm_without_an_image_gets_no_blank_disk(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    await node.start()
    try:
        await init(node)
        full = BlixardError(Code.RESOURCE_EXHAUSTED, "injected")
        node.fail = lambda operation, uuid: full if operation == "define" else None
        await node.apply(disk_mib=8, boot_order=("network",))
        await node.until(lambda: node.vm("web1").state is VmState.FAILED)
        node.fail = lambda operation, uuid: None
        await reinstall(node)
        await start(node)  # A failed creation is no loss.
        assert node.vm("web1").root_disk_created is UNSET
        content.write(disk(node), 0, b"installed")
        await back_up(node)
        saved = disks(node)

        for _ in range(2):
            await reinstall(node)
            await node.apply(state=DesiredState.STARTED)
            await node.until(lambda: node.vm("web1").state is VmState.FAILED)
            assert not disk(node).exists()
        assert (await expect_error(back_up(node))).reason == Reason.DISK_LOST
        assert find(await problems(node), "vm_disk_lost", "vm/web1")
        await restore(node, replace=True)
        assert disks(node) == saved
    finally:
        await node.stop()


async def test_restore_replaces_lost_disks_despite_snapshots_and_protection(
    node: InProcessNode,
) -> None:
    await back_up(node)
    saved = disks(node)
    await take_snapshot(node)
    await node.apply(deletion_protection=True)
    protect = r.ApplyVolumeRequest(name="data", deletion_protection=DeletionProtection.ENABLED)
    await node.call("VolumeService/ApplyVolume", protect)
    await reinstall(node)
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    status = (await node.call("VmService/GetVmStatus", r.GetVmStatusRequest("web1"))).vm.status
    assert (status.root_disk_lost, status.lost_volumes) == (True, ("data",))
    await restore(node, replace=True)
    await start(node)
    assert disks(node) == saved
    assert node.vm("web1").spec.deletion_protection
    assert node.state.volumes["data"].deletion_protection


async def test_failed_backup_records_the_loss(node: InProcessNode) -> None:
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)
    await back_up(node)
    disk(node).unlink()
    assert (await expect_error(back_up(node))).reason == Reason.DISK_LOST
    assert lost_disks(node.vm("web1")) == ("",)
    (warning,) = (await restore(node, replace=True, dry_run=True)).warnings
    assert "--keep-volumes" in warning


async def test_disks_that_are_put_back_are_used(node: InProcessNode) -> None:
    saved, paths = disks(node), (disk(node), volume(node, "data"))
    await lose(node, *paths)
    for path in paths:
        path.with_suffix(".away").rename(path)
    await start(node)
    await node.until(lambda: node.state.volumes["data"].state is VolumeState.READY)
    assert (disks(node), lost_disks(node.vm("web1"))) == (saved, ())


async def test_only_a_lost_disk_is_recreated_and_only_once(node: InProcessNode) -> None:
    await back_up(node)
    await take_snapshot(node)
    saved = disks(node)
    assert not await recreate(node)
    assert not await recreate(node, volume="data")
    await lose(node, disk(node), volume(node, "data"))
    assert await recreate(node, volume="data")
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    assert not disk(node).exists()
    assert await recreate(node)
    await start(node)
    assert not node.vm("web1").kept_snapshots
    assert all(new != old for new, old in zip(disks(node), saved, strict=True))
    await back_up(node)
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)
    await lose(node, disk(node))


async def test_detached_volume_stays_lost(node: InProcessNode) -> None:
    await back_up(node)
    await lose(node, volume(node, "data"))
    (warning,) = (await restore(node, replace=True, dry_run=True)).warnings
    assert "the root disk is not lost" in warning
    await node.apply(disks=(), update_mask=("disks",))
    await start(node)
    assert find(await problems(node), "volume_lost", "volume/data")
    assert not volume(node, "data").exists()


async def test_no_disk_of_a_restored_state_is_new(node: InProcessNode) -> None:
    vm, data = replace(node.vm("web1"), report=VmReport()), node.state.volumes["data"]
    volumes = node.state.volumes.insert("data", replace(data, report=VolumeReport()))
    restored = assume_all_created(replace(vm_table.put(node.state, vm), volumes=volumes))
    assert not has_had_root_disk(vm)
    assert has_had_root_disk(restored.vms[vm.uuid])
    assert restored.volumes["data"].made
