"""Requests and host failures that meet a live restore whose data has not arrived."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blixard.backups import catalog
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.host.live_disks import overlay_path
from blixard.model.errors import BlixardError
from blixard.reconcile.live_copy.source import CopyJob
from blixard.services.backup import service
from blixard.services.backup.live_source import BackupSource
from tests.support.clusters.operated import OperatedCluster
from tests.support.simulation import threads


@pytest.fixture
def may_copy(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Holds back all live copies until it is set."""
    event, copy = asyncio.Event(), BackupSource.copy

    async def copy_later(source: BackupSource, job: CopyJob) -> None:
        await event.wait()
        await copy(source, job)

    monkeypatch.setattr(BackupSource, "copy", copy_later)
    return event


@pytest.mark.virtual_time  # In real time, node2 can catch up before it resumes its copy.
async def test_a_new_vm_is_restored_again_from_its_source_and_leaves_no_draft(
    cluster: OperatedCluster, may_copy: asyncio.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def write_until_stopped(source: BackupSource, job: CopyJob) -> None:
        try:
            await may_copy.wait()
        finally:
            async with job.write_disk(0):
                has_stopped.set()

    await cluster.add_hosts("node2", "node3")
    data, has_stopped = await cluster.add_vm("web"), asyncio.Event()
    await cluster.run("vm backup create web")
    await cluster.run("vm backup restore web --name new --live --node node2")
    await cluster.run("node cordon node1")  # The remedy must choose another node.
    await cluster.lose("node2")
    await cluster.run_advice(await cluster.problem("vm_unreachable", "vm/new", "--host-is-off"))
    await cluster.assert_runs_with("new", data)

    monkeypatch.setattr(BackupSource, "copy", write_until_stopped)
    await cluster.bring_back("node2")
    await has_stopped.wait()
    await cluster.until(lambda: not any(old.awaited for old in cluster.state.old_disks.values()))
    assert not Layout(cluster["node2"].data_dir).vm(cluster.vm("new").uuid).directory.exists()


@pytest.mark.usefixtures("may_copy")
async def test_a_half_merged_volume_that_stays_behind_is_lost(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.run("vm create web --node node2 --image tiny --disk 2MiB")
    without_volume = await cluster.client.backup_vm("web")
    await cluster.run("vm stop web --force")
    await cluster.run("vm update web --volume data,size=1MiB")
    await cluster.run("vm backup create web")
    await cluster.run("vm backup restore web --replace --live")
    await cluster.lose("node2")
    file = Layout(cluster["node2"].data_dir).volume(cluster.state.volumes["data"].uuid)
    file.write_bytes(overlay_path(file).read_bytes())
    await cluster.run(f"vm backup restore web {without_volume.id} --replace --host-is-off")
    assert cluster.state.volumes["data"].report.lost

    await cluster.bring_back("node2")
    await cluster.until(lambda: "not completed" in cluster.state.volumes["data"].report.message)
    await cluster.run("volume delete data")
    assert not list(file.parent.glob(f"{file.stem}*"))


async def test_a_clone_and_a_drain_wait_for_the_base_image(
    cluster: OperatedCluster, may_copy: asyncio.Event
) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await cluster.client.set_vm_retention(0)
    await cluster.run("vm delete web --force")
    await cluster.run("volume delete web-data")
    await cluster.run("image delete tiny:1")
    await cluster.run("vm backup restore web --live --node node2")
    assert not cluster.state.images["tiny:1"].holders
    await cluster.run("vm clone web copy --no-wait")
    await cluster.client.drain_node("node2", all_vms=True)
    may_copy.set()
    await cluster.until(lambda: not cluster.state.vms_on("node2"))
    assert cluster.read("web") == cluster.read("copy") == data


async def test_a_deletion_yields_to_a_restore_that_has_begun_since_its_checks(
    cluster: OperatedCluster, may_copy: asyncio.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def restore_and_delete(*arguments: Any, **options: Any) -> object:
        await cluster.client.restore_vm("web", new_name="new", live=True)
        return await catalog.delete_backups(*arguments, **options)

    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    (backup,) = await cluster.client.vm_backups()
    monkeypatch.setattr(service, "delete_backups", restore_and_delete)
    with pytest.raises(BlixardError, match="a live restore is reading"):
        await cluster.client.delete_vm_backups([backup.id])
    may_copy.set()
    await cluster.until(lambda: not cluster.vm("new").live_copy)
    assert cluster.read("new") == data
    assert not list((cluster.root / "nas").rglob("deleting-*"))


@pytest.mark.virtual_time  # The test blocks a simulated thread.
async def test_a_restore_yields_to_a_deletion_that_has_read_the_pins(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restore_and_delete(*arguments: Any) -> int:
        outputs.append(threads.run(cluster.run(restore, node="node2", code=None)))
        return delete(*arguments)

    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    restore = "vm backup restore web --name new --live --node node2"
    delete, outputs = catalog._delete_manifests, list[str]()
    monkeypatch.setattr(catalog, "_delete_manifests", restore_and_delete)
    await cluster.client.delete_vm_backups([b.id for b in await cluster.client.vm_backups()])
    assert "is being deleted" in outputs[0] and not cluster.state.vm("new")
