"""State restores that interrupt other work, reduced from failures of the cluster simulation."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.reconcile.migration import forgotten
from blixard.reconcile.vm.takeover import FailoverFiles
from blixard.state.vm import crashes
from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.state_restore import RaftRestore, restore_log
from tests.support.clusters.stray_data import trash_of


async def saved_with_vm(cluster: OperatedCluster, node: str = "node1") -> RaftRestore:
    """Back up the state of two nodes with the VM db."""
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node=node)
    await (restore := RaftRestore(cluster)).save()
    return restore


def stall(patch: pytest.MonkeyPatch, function: str) -> asyncio.Event:
    """Make a function of the control loops hang. The event is set at the first call."""
    is_called = asyncio.Event()

    async def hang(*arguments: object, **options: object) -> None:
        is_called.set()
        await asyncio.Future()

    patch.setattr(f"blixard.reconcile.{function}", hang)
    return is_called


@pytest.mark.parametrize("stage", ["send:disks", "send:answered"])
async def test_copy_of_a_forgotten_migration_goes_to_the_trash(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, stage: str
) -> None:
    restore, error = await saved_with_vm(cluster, "node2"), BlixardError(Code.INTERNAL, "broken")
    data, notes = cluster.read("db"), Layout(cluster["node1"].data_dir).incoming_notes
    cluster["node2"].backend.faults.failure = lambda call, _: error if call == stage else None
    with monkeypatch.context() as patch:
        stall(patch, "migration.loop.remove_leftovers")
        await cluster.client.migrate_vm("db", "node1")
        await cluster.until(lambda: not cluster.vm("db").moving)
        await cluster.run("vm update db --add-label migration=failed")
        await restore.restore()
    await asyncio.sleep(2 * forgotten.RETRY_SECONDS)
    assert not trash_of(cluster, "node1"), "the source may have given the VM away"
    await restore.bring_back("node2")
    await cluster.until(lambda: not any(notes.iterdir()))
    (entry,) = trash_of(cluster, "node1")
    assert entry.state == "trashed"
    assert [Path(path).parent.name for path in entry.paths] == ["vms", "volumes"]
    assert not await cluster["node1"].backend.observe_all()
    await cluster.run("vm migrate db --to node1")
    await cluster.assert_runs_with("db", data)


@pytest.mark.parametrize("command", ["vm update db", "volume move db-data"])
async def test_disk_move_is_described_before_its_copy(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    await cluster.add_shared_pool()
    await cluster.add_vm("db")
    await (restore := RaftRestore(cluster)).save()
    with monkeypatch.context() as patch:
        stall(patch, "descriptions.loop._Queue._update_due")
        has_moved = stall(patch, "vm.disk_moves.DiskMover._resume")
        await cluster.run(f"{command} --pool shared --no-wait")
        await has_moved.wait()
        data, files = cluster.write("db", "moved"), cluster.files("db")
        await cluster["node1"].stop()
    await restore.restore()
    await cluster.until(lambda: cluster.files("db") == files)
    assert not (await cluster.client.unused_data(pool="shared")).entries
    await cluster.assert_runs_with("db", data)


async def test_guest_that_is_shutting_down_is_not_recorded_as_paused(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_vm("db")
    await (restore := RaftRestore(cluster)).save()
    monkeypatch.setattr(FakeBackend, "_power_off", lambda *_: asyncio.sleep(0))
    await cluster.run("vm stop db --no-wait")
    await cluster.until(lambda: cluster.vm("db").report.state == "stopping")
    await restore.restore()
    assert (cluster.vm("db").power, cluster.vm("db").report.state) == ("stopped", "stopping")


@pytest.mark.parametrize("is_in_backup", [False, True])
async def test_rebuild_continues_between_its_two_root_disks(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, is_in_backup: bool
) -> None:
    await cluster.run(f"image import {cluster.root}/tiny.img --name tiny --version 2")
    root, volume = await cluster.add_vm("db")
    await cluster.run("vm stop db --force")
    await (restore := RaftRestore(cluster)).save()
    with monkeypatch.context() as patch:
        stall(patch, "descriptions.loop._Queue._update_due")
        is_set_aside = stall(patch, "vm.steps.StepExecutor.run")
        await cluster.client.rebuild_vm("db", "tiny:1")
        await is_set_aside.wait()
        if is_in_backup:
            await restore.save()
        await cluster["node1"].stop()
    await restore.restore()
    await cluster.run("vm start db")
    (old_disk,) = cluster.state.old_disks.values()
    assert (read_text(*old_disk.paths), cluster.read("db")[1]) == (root, volume)


async def test_disk_that_reaches_its_pool_after_the_scan_can_be_deleted(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_shared_pool()
    await cluster.run("vm create db --image tiny --disk 2MiB")
    await cluster.run("vm backup create db")
    await (restore := RaftRestore(cluster)).save()
    with monkeypatch.context() as patch:
        is_described = stall(patch, "vm.steps.install_restored_files")
        await cluster.client.restore_vm("db", new_name="copy", pool="shared", node="node1")
        await is_described.wait()
        await cluster.run("vm update db --add-label log=longer")
        descriptions = cluster["node1"].context.guest_ports().descriptions
        ref = DataRef(DataKind.VM, cluster.vm("copy").uuid, "shared")
        late = replace(await descriptions.store.read(ref), version=descriptions.position())
        await descriptions.store.write(ref, late)
        await cluster["node1"].stop()
    await restore.restore()
    (disk,) = cluster.files("copy")
    assert disk.exists()
    await cluster.run("vm delete copy --force")
    assert not disk.exists()


async def test_crashed_guest_restarts_only_when_no_host_can_have_a_newer_copy(
    cluster: OperatedCluster,
) -> None:
    restore = await saved_with_vm(cluster)
    await cluster.run("vm update db --on-crash restart")
    await restore.restore()
    await cluster["node1"].backend.crash(cluster.vm("db").uuid)
    await cluster.until(lambda: cluster.vm("db").crash)
    await asyncio.sleep(3 * crashes.delay_seconds(cluster.vm("db").crash))
    assert cluster.vm("db").report.state == "failed"
    await restore.bring_back("node2")
    await cluster.until(lambda: cluster.vm("db").report.state == "running")


async def test_outdated_record_saves_no_files_in_its_former_pool(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_shared_pool()
    await cluster.run("vm create db --image tiny --disk 2MiB --pool shared")
    await cluster.run("vm snapshot create db first")
    await (restore := RaftRestore(cluster)).save()
    directory = cluster.files("db")[0].parent
    await cluster.run("vm update db --pool default")
    await cluster.until(lambda: not directory.exists())
    stall(monkeypatch, "recovery.catch_up_loop.CatchUpLoop._run")
    await (host := cluster["node1"]).stop()
    await asyncio.to_thread(restore_log, host, restore.backup)
    await host.start()
    assert not await FailoverFiles(host.daemon.runtime.vm_loops.ports).save_all("shared")
    assert not directory.exists()


@pytest.mark.parametrize(
    ("source", "target", "step"),
    [("node2", "node1", "target.keep_replica"), ("node1", "node2", "source.connect")],
)
async def test_interrupted_migration_boots_no_guest_while_a_node_is_awaited(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, source: str, target: str, step: str
) -> None:
    restore = await saved_with_vm(cluster, source)
    data = cluster.read("db")
    with monkeypatch.context() as patch:
        is_reached = stall(patch, f"migration.{step}")
        await cluster.client.migrate_vm("db", target, offline=True)
        await is_reached.wait()
        await cluster["node1"].power_off()
    await restore.restore()
    assert (cluster.vm("db").node, cluster.vm("db").state) == ("node1", "stopped")
    await restore.bring_back("node2")
    await cluster.run("cluster recovery restore-vms")
    await cluster.assert_runs_with("db", data)
