"""Sequences in which two features meet, reduced from failures of the cluster simulation."""

from __future__ import annotations

import asyncio
import os
from typing import Any
from uuid import uuid4

import pytest

from blixard.hypervisor.host.files import partial_path
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import NoteSilence
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import Outcome
from blixard.model.vm import NicSpec, VmSpec, WaitCondition
from blixard.model.vm_recovery import RecoverVm
from blixard.reconcile.backup.create import _BackupJob
from blixard.reconcile.migration.source import MigrationSource
from blixard.reconcile.recovery.catch_up_loop import CatchUpLoop
from blixard.reconcile.vm.restore import install_restored_files
from blixard.services.backup.restore_files import RestoreWriter
from blixard.services.base.context import CallContext, Decision
from blixard.services.staging.abandoned import trash_abandoned_restores
from blixard.state.replication.recovery_points import recorded_points
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.stray_data import trash_of


async def test_a_shared_disk_is_copied_to_the_data_directory_of_a_later_node(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.run("vm create web --node node1 --image tiny --disk 2MiB --pool shared")
    data = cluster.write("web", "first")
    await cluster.run("vm migrate web --to node2")
    await cluster.run("vm clone web copy --pool default")
    await cluster.run("vm start copy")
    await cluster.run("vm snapshot create web first")
    await cluster.run("vm update web --pool default")
    await cluster.run("vm snapshot revert web first")
    await cluster.run("vm restart web --force")
    await cluster.assert_runs_with("web", data)


async def test_a_resize_does_not_recreate_a_lost_disk(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    (disk := cluster.files("web")[0]).unlink()
    await cluster.run("vm start web", code=None)
    await cluster.run("vm update web --disk 3MiB", code=None)
    assert cluster.vm("web").spec.disk_mib == 3
    assert not disk.exists()


async def test_a_vm_with_a_lost_disk_begins_no_migration(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    cluster.files("web")[0].unlink()
    await cluster.run("vm start web", code=None)
    assert "has lost a disk" in await cluster.run("vm migrate web --to node2", code=None)
    assert not cluster.state.operations


async def test_a_drain_cancels_a_drill_whose_guest_is_running(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    monkeypatch.setattr("blixard.services.backup.drill.wait_vm", lambda *_: asyncio.Future())
    await cluster.client.drill_vm_backup("web", node="node1")
    await cluster.until(lambda: any(vm.drill and vm.settled for vm in cluster.state.vms.values()))
    await cluster.run("node drain node1")
    assert (len(cluster.state.vms), len(cluster.state.drills)) == (1, 0)


async def test_a_restore_in_place_warns_about_a_changed_address(cluster: OperatedCluster) -> None:
    async def set_address(address: str) -> None:
        nics = (NicSpec(network="back", address=address),)
        await cluster.client.update_vm(VmSpec(name="web", nics=nics), update_mask=["nics"])

    await cluster.run("network create back --subnet 10.20.0.0/24")
    await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    await set_address("10.20.0.10")
    await cluster.run("vm backup create web")
    assert "address" not in await cluster.run("vm backup restore web --replace --dry-run")
    await set_address("10.20.0.11")
    output = await cluster.run("vm backup restore web --replace")
    assert "has the address 10.20.0.11, not the backup's 10.20.0.10" in output


async def test_a_wait_replies_with_the_vm_that_has_met_its_conditions(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def delete_meanwhile(waiter: object) -> None:
        await cluster.client.delete_vm("web", force=True)
        await cluster.until(lambda: not cluster.state.vms)
        await cluster.client.delete_volume("web-data")
        await cluster.until(lambda: not cluster.state.volumes)

    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.client.set_vm_retention(0)
    await cluster.add_vm("web", "--copies 1 --ha restart")
    await cluster.until(lambda: cluster.vm("web").has_copy)
    monkeypatch.setattr("blixard.services.vm.wait._Waiter.close", delete_meanwhile)
    reply = await cluster.client.wait_vm("web", [WaitCondition.RUNNING])
    assert [disk.volume for disk in reply.vm.spec.disks] == ["web-data"]


async def test_a_follower_knows_a_token_when_it_confirms_the_creation(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    follower = cluster["node2"].context
    read_index, known = follower.consensus.read_index, set[str]()

    async def catch_up() -> None:
        await read_index()
        known.update(token.name for token in follower.state.tokens.values())

    monkeypatch.setattr(follower.consensus, "read_index", catch_up)
    await cluster.run("token create --name deploy --role viewer", node="node2")
    assert "deploy" in known


async def test_an_old_restore_of_another_node_goes_to_the_trash(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.run("vm create web --image tiny --disk 2MiB")
    await cluster.run("vm backup create web")
    node_ctx = cluster["node1"].context
    pool = node_ctx.disk_paths.layout("shared")
    monkeypatch.setattr(
        "blixard.reconcile.vm.steps.install_restored_files", lambda *_: asyncio.Future()
    )
    await cluster.client.restore_vm("web", new_name="new", pool="shared", node="node2")
    (awaited,) = pool.vms.glob("restoring-*/root.qcow2")
    old, recent = (pool.vm(f"restoring-{uuid4()}").disk for _ in range(2))
    volume = partial_path(pool.volume(str(uuid4())))
    for file in (old, recent, volume):
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(b"partial")
    for path in (old, old.parent, awaited, awaited.parent, recent.parent, volume):
        os.utime(path, (0, 0))
    for _ in range(2):
        await trash_abandoned_restores(node_ctx)
    assert {*pool.vms.glob("restoring-*/root.qcow2")} == {awaited, recent}
    assert not volume.exists()
    assert len(trash_of(cluster, "node1")) == 2


async def test_staged_files_in_a_local_pool_go_to_the_trash_if_their_markers_are_lost(
    cluster: OperatedCluster,
) -> None:
    (cluster.root / "fast").mkdir()
    await cluster.run(f"pool create fast --path {cluster.root}/fast --plain-directory")
    await cluster.run("vm create web --image tiny --disk 2MiB --pool fast")
    node_ctx = cluster["node1"].context
    pool = node_ctx.disk_paths.layout("fast")
    marked, unmarked = (f"restoring-{uuid4()}-replaced" for _ in range(2))
    for name in (marked, unmarked):
        pool.vm(name).directory.mkdir()
        pool.vm(name).disk.write_bytes(b"data")
    node_ctx.files.vm(marked).directory.mkdir()
    await trash_abandoned_restores(node_ctx)
    assert [path.name for path in pool.vms.glob("restoring-*")] == [marked]
    assert len(trash_of(cluster, "node1")) == 1


async def test_a_vm_does_not_migrate_without_a_volume_whose_attach_has_failed(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    await cluster.run("vm update web --no-volumes")
    busy = BlixardError(Code.UNAVAILABLE, "libvirtd is busy")
    cluster["node1"].backend.faults.failure = lambda call, _: busy if call == "define" else None
    await cluster.run("vm update web --volume web-data --no-wait")
    assert "web-data is not attached" in await cluster.run("vm migrate web", code=1)
    assert cluster.read("web") == data


async def test_a_drill_of_a_backup_that_is_deleted_meanwhile_has_no_verdict(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_vm("web")
    backup, check = await cluster.client.backup_vm("web"), RestoreWriter.check

    async def delete_backup(writer: RestoreWriter) -> None:
        await cluster.client.delete_vm_backups([backup.id])
        await check(writer)

    monkeypatch.setattr(RestoreWriter, "check", delete_backup)
    assert "deleted while it was being read" in await cluster.run("vm backup drill web", code=None)
    assert not cluster.state.drills


async def test_a_clone_that_a_transfer_overtakes_is_decided_again(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.run("vm create web --image tiny --disk 2MiB")
    propose, codes = CallContext._propose, []

    async def transfer_first(ctx: CallContext, decision: Decision) -> Outcome:
        monkeypatch.setattr(CallContext, "_propose", propose)
        await cluster.client.update_vm(VmSpec(name="web"), new_tenant="blue")
        codes.append((outcome := await propose(ctx, decision)).code)
        assert "transferred concurrently" in outcome.message
        return outcome

    monkeypatch.setattr(CallContext, "_propose", transfer_first)
    await cluster.run("vm clone web copy")
    assert codes == [Code.CONFLICT]


async def test_recovery_points_allow_for_a_volume_that_is_deleted_meanwhile(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_vm("web")
    earlier = cluster.vm("web")
    await cluster.run("vm update web --no-volumes")
    await cluster.run("volume delete web-data")
    assert [point.kind for point in recorded_points(cluster.state, earlier, 0)] == ["disks"]


async def test_a_backup_that_a_restore_overtakes_has_the_restored_data(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.run("vm create web --image tiny --disk 2MiB")
    data = cluster.write("web", "restored")
    await cluster.run("vm backup create web")
    cluster.write("web", "replaced")
    await cluster.run("vm stop web --force")
    read, may_install = _BackupJob._read_checkpoint, asyncio.Event()

    async def install_later(*arguments: Any) -> None:
        await may_install.wait()
        await install_restored_files(*arguments)

    async def restore_first(*arguments: Any) -> object:
        monkeypatch.setattr(_BackupJob, "_read_checkpoint", read)
        await cluster.client.restore_vm("web", replace=True)
        try:
            return await read(*arguments)
        finally:
            may_install.set()

    monkeypatch.setattr("blixard.reconcile.vm.steps.install_restored_files", install_later)
    monkeypatch.setattr(_BackupJob, "_read_checkpoint", restore_first)
    await cluster.client.backup_vm("web")
    await cluster.assert_backup_has("web", data)


async def test_a_migration_does_not_restart_a_guest_that_has_failed_over(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web", node="node2")
    await cluster.replicate("web")
    await cluster.add_hosts("node3")
    is_stalled, may_continue, calls = asyncio.Event(), asyncio.Event(), []

    async def stall(source: MigrationSource) -> None:
        is_stalled.set()
        await may_continue.wait()
        raise BlixardError(Code.UNAVAILABLE, "the guest is gone")

    monkeypatch.setattr(MigrationSource, "_shut_down", stall)
    await cluster.client.migrate_vm("web", "node3", offline=True)
    await is_stalled.wait()
    vm, propose = cluster.vm("web"), cluster["node1"].daemon._node.propose
    failover = RecoverVm(uuid=vm.uuid, expect_revision=vm.revision, node="node1", host_is_off=True)
    await asyncio.gather(propose(NoteSilence(node="node2", silent=True)), propose(failover))
    await cluster.until(lambda: cluster["node2"].context.state.vm("web").node == "node1")
    cluster["node2"].backend.faults.failure = lambda call, _: calls.append(call)
    may_continue.set()
    await cluster.until(lambda: not any(old.awaited for old in cluster.state.old_disks.values()))
    assert "start" not in calls
    await cluster.assert_runs_with("web", data)


async def test_a_guest_restarts_after_a_host_shutdown_whose_loops_stop_slowly(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = await cluster.add_vm("web")
    with monkeypatch.context() as patch:
        patch.setattr("blixard.daemon.host.facts.is_shutting_down", lambda: True)
        patch.setattr(CatchUpLoop, "close", lambda _: asyncio.sleep(1))
        await cluster["node1"].power_off()
    await cluster["node1"].start()
    await cluster.until(lambda: cluster.vm("web").power_generation == 2)
    await cluster.assert_runs_with("web", data)
