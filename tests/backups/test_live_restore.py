"""A VM runs during its restore, keeps its writes, and can return to the disks that it replaces."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from blixard.backups import catalog
from blixard.backups.manifest import LIST_SPAN_BYTES, BackupLabel, StoredContent
from blixard.backups.store_handle import OpenStore
from blixard.cli.vm.live_copy import cancel_copy
from blixard.client.aio import AsyncClient
from blixard.hypervisor.disks.staging import find_stale
from blixard.hypervisor.fake import content
from blixard.hypervisor.fake.backend import FakeBackend
from blixard.hypervisor.host.live_disks import overlay_path
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Reason
from blixard.model.pool import PoolSpec
from blixard.model.recovery_point import PointVerdict
from blixard.model.vm import DesiredState, DiskSpec, SnapshotState, VmState, WaitCondition
from blixard.model.volume import VolumeState
from blixard.reconcile.live_copy import session
from blixard.services.backup import live_source
from blixard.services.staging.restore_staging import remove_leftovers
from blixard.state.vm.lost_disks import lost_disks
from tests.backups.test_lost_disks import problems, reinstall
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.transport.inproc import InprocTransport
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    delete,
    disks,
    expect_error,
    list_backups,
    restore,
    seeded_bytes,
    store_files,
    store_path,
    volume,
)
from tests.support.vm.live_copies import begin, cancel, finish, hold, read_export
from tests.support.waiting import until

HEAD = 8 * BLOCK


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("TICK_SECONDS", "REPORT_SECONDS", "MERGE_RETRY_SECONDS"):
        monkeypatch.setattr(session, name, 0.05)
    monkeypatch.setattr(session, "RETRY_SECONDS", (0.1,))


def paths(node: InProcessNode, name: str = "web1") -> list[Path]:
    return list(node.pipeline.node_ctx.disk_paths.disks(node.vm(name)).values())


def heads(node: InProcessNode, name: str = "web1") -> list[bytes]:
    return [content.DiskContent(path).read(0, HEAD) for path in paths(node, name)]


def disk_files(root: Path) -> set[Path]:
    return {path for path in root.rglob("*") if path.suffix in {".qcow2", ".copy"}}


def copy_error(node: InProcessNode, name: str) -> str:
    return copy.status.error if (copy := node.vm(name).live_copy) else ""


async def stop(node: InProcessNode) -> None:
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)


async def add_pool(node: InProcessNode, path: Path, *, shared: bool = False) -> None:
    path.mkdir()
    spec = PoolSpec(name=path.name, path=str(path), shared=shared, plain_directory=True)
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
    await node.until(lambda: bool(node.state.pools[path.name].verified))


@pytest.mark.parametrize("phase", ["write_disk", "merge_live_disks"])
async def test_guest_reads_the_backup_and_keeps_its_writes_across_a_restart(
    node: InProcessNode, other: InProcessNode, phase: str
) -> None:
    await back_up(node)
    hold(other, phase)
    await restore(other, live=True, new_identity=True)
    assert other.vm("web1").state is VmState.RUNNING
    assert [await read_export(other, "web1", number, HEAD) for number in (0, 1)] == heads(node)
    for path in (*paths(node), *map(overlay_path, paths(other))):
        content.write(path, BLOCK + 7, b"written during the restore")
    await other.until(lambda: copy_error(other, "web1") == "held back")
    assert {
        problem.kind.value for problem in await problems(other) if "web1" in problem.subject
    } == {"live_copy_stalled"}
    await other.stop()
    await other.start()
    await finish(other)
    assert disks(other) == disks(node)
    assert disk_files(other.root) == set(paths(other))
    assert other.state.images_sorted()[0].sources
    await other.until(lambda: other.state.volumes["data"].report.state is VolumeState.READY)


@pytest.mark.parametrize(("gibibytes", "seconds"), [(0, 0), (5, 8), (1024, 30)])
def test_head_start_grows_with_the_written_data(gibibytes: int, seconds: int) -> None:
    lists = dict.fromkeys(range((gibibytes << 30) // LIST_SPAN_BYTES), "0" * 64)
    assert live_source.head_start_seconds([StoredContent(2 << 40, lists)] * 2) == seconds


async def test_reads_and_a_cancellation_do_not_wait_for_the_head_start(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    head_start = Mock(return_value=3600)
    monkeypatch.setattr(live_source, "head_start_seconds", head_start)
    await back_up(node)
    await restore(node, live=True, new_name="copy")
    await until(lambda: head_start.called, "the head start has begun")
    assert await read_export(node, "copy", 1, HEAD) == heads(node)[1]
    assert not list(node.root.rglob("*.copy"))
    await cancel(node, "copy")
    await node.wait("copy", WaitCondition.ABSENT)


async def test_guest_waits_for_a_store_that_is_away(node: InProcessNode) -> None:
    await back_up(node)
    await begin(node, new_name="copy")
    await node.stop()
    away = store_path(node).rename(node.root / "away")
    await node.start()
    await node.until(lambda: "nas" in copy_error(node, "copy"))
    assert await read_export(node, "copy", 1, HEAD) is None
    backend = node.pipeline.node_ctx.hypervisor()
    assert isinstance(backend, FakeBackend)
    await backend.fail_disk_read(node.vm("copy").uuid)
    await node.wait("copy", WaitCondition.PAUSED)
    away.rename(store_path(node))
    await node.wait("copy", WaitCondition.RUNNING)
    assert await read_export(node, "copy", 1, HEAD) == heads(node)[1]


def damage_volume_chunk(node: InProcessNode) -> tuple[Path, bytes]:
    """Return the damaged pack and its previous content."""
    chunk = seeded_bytes("data", 2 * BLOCK)[100:132]
    (pack,) = (path for path in store_files(store_path(node), "") if chunk in path.read_bytes())
    intact = pack.read_bytes()
    pack.write_bytes(intact.replace(chunk, bytes(32)))
    return pack, intact


async def test_damaged_chunk_is_never_served_and_a_repair_continues(node: InProcessNode) -> None:
    await back_up(node)
    pack, intact = damage_volume_chunk(node)
    await restore(node, live=True, new_name="copy")
    assert await read_export(node, "copy", 1, HEAD) is None
    assert await read_export(node, "copy", 0, HEAD) == heads(node)[0]
    await node.until(lambda: "damaged" in copy_error(node, "copy"))
    assert (await list_backups(node)).backups[0].verdict is PointVerdict.DAMAGED
    pack.write_bytes(intact)
    await finish(node, "copy")
    assert disks(node, "copy") == disks(node)


async def test_damage_that_only_the_guest_has_read_marks_the_backup(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live_source, "head_start_seconds", Mock(return_value=3600))
    await back_up(node)
    damage_volume_chunk(node)
    await restore(node, live=True, new_name="copy")
    assert await read_export(node, "copy", 1, HEAD) is None
    assert (await list_backups(node)).backups[0].verdict is PointVerdict.DAMAGED


async def test_no_cluster_deletes_the_backup(node: InProcessNode, other: InProcessNode) -> None:
    backup = await back_up(node)
    await begin(other, new_identity=True)
    assert (await expect_error(delete(node, backup))).reason == Reason.LIVE_COPY
    forced = r.DeleteVmBackupsRequest(backups=(backup.id,), data_lost=True)
    error = await expect_error(other.call("VmService/DeleteVmBackups", forced))
    assert error.reason == Reason.LIVE_COPY
    await finish(other)
    assert (await delete(node, backup)).deleted == (backup.id,)


async def test_deletion_respects_a_pin_that_follows_its_first_check(
    node: InProcessNode, other: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = await back_up(node)
    await begin(other, new_identity=True)
    unpinned = AsyncMock(return_value=set())
    monkeypatch.setattr("blixard.services.backup.service.pinned_backups", unpinned)
    assert (await expect_error(delete(node, backup))).reason == Reason.LIVE_COPY
    await finish(other)


async def test_restore_does_not_begin_after_a_deletion_has_read_the_pins(
    node: InProcessNode, other: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup, loop = await back_up(node), asyncio.get_running_loop()
    delete_manifests, errors = catalog._delete_manifests, []

    def restore_then_delete(store: OpenStore, labels: list[BackupLabel]) -> int:
        attempt = begin(other, new_identity=True)
        errors.append(asyncio.run_coroutine_threadsafe(attempt, loop).exception(60))
        return delete_manifests(store, labels)

    monkeypatch.setattr(catalog, "_delete_manifests", restore_then_delete)
    await delete(node, backup)
    assert "is being deleted" in str(errors[0]) and not other.state.vms


async def test_other_work_waits_or_is_refused(node: InProcessNode) -> None:
    await back_up(node)
    await stop(node)
    await begin(node, replace=True)
    for refused in (
        node.apply(disk_mib=128),
        node.apply(state=DesiredState.ABSENT),
        node.apply(disks=(DiskSpec(volume="other", size_mib=1),)),
        node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name="data", size_mib=64)),
        restore(node, replace=True),
    ):
        error = await expect_error(refused)
        assert "the live restore of VM web1 has to finish first" in error.message
        assert error.reason == Reason.LIVE_COPY
    await node.apply(vcpus=2)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "s1"))
    items = node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    assert "live restore" in (await anext(items)).warnings[0]
    await node.wait("web1", WaitCondition.UPDATED)
    status = (await node.call("VmService/GetVmStatus", r.GetVmStatusRequest("web1"))).vm.status
    assert "waiting for the copy: snapshot s1" in status.message
    wait = r.WaitVmSnapshotRequest(name="web1", snapshot="s1", timeout_seconds=0.01)
    timeout = await expect_error(node.call("VmService/WaitVmSnapshot", wait))
    assert "waiting for the copy: snapshot s1" in timeout.message
    assert (await anext(items)).backup is None
    await finish(node)
    assert [item async for item in items][-1].backup
    await node.until(lambda: node.vm("web1").kept_snapshots[0].state is SnapshotState.READY)


async def test_cancel_command_returns_after_the_guest_is_off(node: InProcessNode) -> None:
    client = AsyncClient(wire=InprocTransport(node.pipeline, ROLES[Role.ADMIN]))
    await back_up(node)
    await begin(node, new_name="copy")
    await cancel_copy(Mock(client=client), "copy")
    assert node.state.vm("copy") is None
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)
    await begin(node, replace=True)
    await cancel_copy(Mock(client=client), "web1")
    assert node.vm("web1").state is VmState.STOPPED


async def test_cancellation_deletes_a_new_vm_with_its_volumes(node: InProcessNode) -> None:
    backup = await back_up(node)
    await begin(node, new_name="copy")
    refusal = await expect_error(cancel(node, "copy", discard_writes=False))
    (effect,) = (await cancel(node, "copy", dry_run=True)).warnings
    assert effect in refusal.message
    assert f"volume {node.vm('copy').spec.disks[0].volume}. The VM and these disks are" in effect
    assert (await cancel(node, "copy")).warnings == (effect,)
    await node.until(lambda: set(node.state.volumes) == {"data"})
    assert disk_files(node.root) == set(paths(node))
    assert not (await cancel(node)).changed
    await delete(node, backup)


async def test_cancellation_spares_the_surviving_volume_of_a_deleted_vm(
    node: InProcessNode,
) -> None:
    await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await begin(node)
    assert [disk.volume for disk in node.vm("web1").spec.disks] == ["data"]
    await cancel(node)
    await node.wait("web1", WaitCondition.ABSENT)
    assert not node.state.volumes["data"].deleting and volume(node, "data").exists()


@pytest.mark.parametrize(
    ("old_pool", "new_pool", "keep_volumes"),
    [
        ("default", "", False),
        *(
            pytest.param(*case, marks=pytest.mark.long)
            for case in (("fast", "", False), ("fast", "default", False), ("", "fast", True))
        ),
    ],
)
async def test_replaced_disks_stay_until_the_end(
    node: InProcessNode,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    old_pool: str,
    new_pool: str,
    keep_volumes: bool,
) -> None:
    await add_pool(node, tmp_path / "fast")
    await back_up(node)
    backed_up = heads(node)
    await stop(node)
    await restore(node, replace=True, pool=old_pool, discard_disks=True)
    await node.apply(vcpus=2)
    for path in paths(node):
        content.write(path, 0, b"newer than the backup")
    before, spec = heads(node), node.vm("web1").spec

    await begin(node, replace=True, pool=new_pool, keep_volumes=keep_volumes)
    with monkeypatch.context() as patch:
        patch.setattr("blixard.hypervisor.disks.staging.STALE_SECONDS", 0)
        await remove_leftovers(node.pipeline.node_ctx)
        assert not find_stale(node.root / "vms"), "a restored state would not protect the files"
    await cancel(node)
    await node.wait("web1", WaitCondition.STOPPED)
    assert (heads(node), node.vm("web1").spec) == (before, spec)
    await until(lambda: disk_files(tmp_path) == set(paths(node)))

    await begin(node, replace=True, pool=new_pool, keep_volumes=keep_volumes)
    await finish(node)
    assert heads(node) == [backed_up[0], (before if keep_volumes else backed_up)[1]]
    (former,) = await until(lambda: list(node.state.old_disks.values()))
    assert len(former.paths) == (1 if keep_volumes else 2)
    await until(lambda: disk_files(tmp_path) == {*paths(node), *map(Path, former.paths)})


async def test_replaced_disks_outlast_the_loss_of_an_overlay(node: InProcessNode) -> None:
    await back_up(node)
    await stop(node)
    before = disks(node)
    await begin(node, replace=True)
    overlay_path(volume(node, "data")).unlink()
    hold(node, "")
    await node.until(lambda: "is missing" in copy_error(node, "web1"))
    await cancel(node)
    await node.wait("web1", WaitCondition.STOPPED)
    assert disks(node) == before


async def test_copy_without_its_files_ends_as_lost_disks(node: InProcessNode) -> None:
    await back_up(node)
    saved = disks(node)
    await stop(node)
    await begin(node, replace=True)
    await reinstall(node)
    await node.until(lambda: lost_disks(node.vm("web1")) == ("", "data"))
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    await begin(node, replace=True)
    await finish(node)
    assert disks(node) == saved


async def test_shared_pool_is_refused(node: InProcessNode, tmp_path: Path) -> None:
    await add_pool(node, tmp_path / "nfs", shared=True)
    await back_up(node)
    error = await expect_error(restore(node, live=True, new_name="copy", pool="nfs"))
    assert "a live restore cannot write to the shared pool nfs" in error.message
