"""Whatever replaces a disk keeps the former disk as an old disk, to which the VM can return."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.fake import content as content_file
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.standby import ReportStandbys
from blixard.model.vm_recovery import OLD_DISK_DAYS, OldDiskCause, OldDiskRecord
from blixard.reconcile import replica_gate
from blixard.reconcile.deletion import guest_data, keeping
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.ports import GatePorts
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import retention_loop
from blixard.reconcile.vm.retention_loop import RetentionLoop
from blixard.services.backup import restore_files
from blixard.state.access.quotas import tenant_usage
from blixard.state.pools.disks import disks_in
from blixard.state.replication import replaced_disks
from blixard.state.vm.lost_disks import lost_disks
from tests.support.clusters.operated import (
    Host,
    OperatedCluster,
    daemons_logging_to,
    read_text,
    write_texts,
)

DAY_MS = 86_400_000


@pytest.fixture
async def cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[OperatedCluster]:
    with daemons_logging_to(tmp_path / "daemons.log"):
        cluster = OperatedCluster(tmp_path, monkeypatch)
        try:
            await cluster.open()
            yield cluster
        finally:
            await cluster.close()


async def written_after_backup(
    cluster: OperatedCluster, options: str = ""
) -> tuple[list[str], list[str]]:
    """Create the stopped VM ``db``. Return the data in its backup, and its newer data."""
    backed_up = await cluster.add_vm("db", options)
    await cluster.run("vm backup create db")
    newest = cluster.write("db", "newest")
    await cluster.run("vm stop db --force")
    return backed_up, newest


async def old_disk(cluster: OperatedCluster, cause: OldDiskCause) -> OldDiskRecord:
    def found() -> list[OldDiskRecord]:
        disks = cluster.state.old_disks.values()
        return [d for d in disks if d.cause is cause and d.paths and Path(d.paths[-1]).exists()]

    await cluster.until(found)
    (disk,) = found()
    return disk


def content(disk: OldDiskRecord) -> list[str]:
    return sorted(map(read_text, disk.paths))


def reconcile_ports(host: Host) -> ReconcilePorts:
    return host.context.guest_ports().strays._ports


async def rebuild(cluster: OperatedCluster, name: str) -> None:
    await cluster.client.upload_image(cluster.root / "tiny.img", "tiny", "2")
    await cluster.run(f"vm rebuild {name} --image tiny:2")


def old_files(cluster: OperatedCluster) -> list[Path]:
    return list(cluster.root.rglob("old-*/*"))


@pytest.mark.parametrize("place", ["data directory", "shared pool", "two places"])
async def test_vm_returns_to_the_disks_that_a_restore_has_replaced(
    cluster: OperatedCluster, place: str
) -> None:
    if place != "data directory":
        await cluster.add_shared_pool()
    await cluster.add_vm("db", "" if place == "data directory" else "--pool shared")
    if place != "data directory":
        pool = "shared" if place == "shared pool" else "default"
        await cluster.run(f"volume move db-data --pool {pool}")
        await cluster.until(
            lambda: cluster.state.volumes["db-data"].location.is_shared == (pool == "shared")
        )
    backed_up = cluster.write("db", "backed up")
    await cluster.run("vm backup create db")
    newest, inodes = cluster.write("db", "newest"), [f.stat().st_ino for f in cluster.files("db")]
    await cluster.run("vm stop db --force")

    await cluster.run("vm backup restore db --replace --start")
    await cluster.assert_runs_with("db", backed_up)
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    assert [Path(path).stat().st_ino for path in former.paths] == inodes
    assert former.expires_at_ms
    assert round((former.expires_at_ms - former.at_ms) / DAY_MS) == OLD_DISK_DAYS

    after_restore = cluster.write("db", "after the restore")
    await cluster.run(f"vm recover db --old-disk {former.id}")
    await cluster.assert_runs_with("db", newest)
    left = await old_disk(cluster, OldDiskCause.RETURN)
    assert (content(left), list(cluster.state.old_disks)) == (after_restore, [left.id])
    assert left.expires_at_ms

    await cluster.run(f"vm old-disk delete {left.id}")
    assert (old_files(cluster), cluster.read("db")) == ([], newest)


async def restore_without_later_volume(cluster: OperatedCluster) -> tuple[OldDiskRecord, list[str]]:
    """Restore a backup that lacks the volume ``later``. Return the old disk and the former data."""
    await written_after_backup(cluster)
    await cluster.run("vm update db --volume db-data --volume later,size=1MiB")
    newest = cluster.write("db", "with both volumes")
    await cluster.run("vm backup restore db --replace --start")
    return await old_disk(cluster, OldDiskCause.RESTORE), newest


def volume_names(cluster: OperatedCluster) -> list[str]:
    return [disk.volume for disk in cluster.vm("db").spec.disks]


async def test_return_attaches_the_volume_that_the_restore_has_detached(
    cluster: OperatedCluster,
) -> None:
    former, newest = await restore_without_later_volume(cluster)
    await cluster.run("vm update db --volume db-data --volume stale,size=1MiB")
    restored = cluster.write("db", "after the restore")

    output = await cluster.run(f"vm recover db --old-disk {former.id}")
    assert f"volume later, which the VM had with old disk {former.id}, is attached again" in output
    await cluster.assert_runs_with("db", newest)
    assert volume_names(cluster) == ["db-data", "later"]
    problem = await cluster.problem("volume_detached", "volume/stale")
    assert "failover" not in problem.summary and "attach" not in problem.remedy

    left = await old_disk(cluster, OldDiskCause.RETURN)
    await cluster.run(f"vm recover db --old-disk {left.id}")
    await cluster.assert_runs_with("db", restored)
    assert volume_names(cluster) == ["db-data", "stale"]
    await cluster.until_cleared(problem)


@pytest.mark.parametrize("user", ["db", "other"])
async def test_return_takes_no_volume_from_another_vm(cluster: OperatedCluster, user: str) -> None:
    former, newest = await restore_without_later_volume(cluster)
    await cluster.add_vm("other")
    await cluster.run(f"vm update {user} --volume {user}-data --volume later")
    output = await cluster.run(f"vm recover db --old-disk {former.id}")
    assert ("is attached to another VM" in output) == (user == "other")
    assert "is detached" not in output
    await cluster.assert_runs_with("db", newest if user == "db" else newest[:2])


async def test_restore_of_the_root_disk_keeps_only_that_disk(cluster: OperatedCluster) -> None:
    backed_up, newest = await written_after_backup(cluster)
    usage = tenant_usage(cluster.state, "default", cluster.state.level)
    await cluster.run("vm backup restore db --replace --keep-volumes --start")
    await cluster.assert_runs_with("db", [backed_up[0], newest[1]])
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    assert content(former) == newest[:1]

    latest = cluster.write("db", "latest")
    await cluster.run(f"vm recover db --old-disk {former.id}")
    await cluster.assert_runs_with("db", [newest[0], latest[1]])
    await cluster.run("vm stop db --force")
    await cluster.run("vm backup restore db --replace --keep-volumes")
    assert len(cluster.state.old_disks) == 2
    assert tenant_usage(cluster.state, "default", cluster.state.level) == usage


async def test_live_restore_keeps_the_disks_when_its_copy_is_complete(
    cluster: OperatedCluster,
) -> None:
    _, newest = await written_after_backup(cluster)
    await cluster.run("vm backup restore db --replace --live")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    await cluster.run(f"vm recover db --old-disk {former.id}")
    await cluster.assert_runs_with("db", newest)


async def test_restore_of_a_lost_root_disk_keeps_the_intact_volume(
    cluster: OperatedCluster,
) -> None:
    _, newest = await written_after_backup(cluster)
    cluster.files("db")[0].unlink()
    await cluster.run("vm backup restore db --replace")
    assert content(await old_disk(cluster, OldDiskCause.RESTORE)) == newest[1:]


async def test_discarded_disks_are_not_kept(cluster: OperatedCluster) -> None:
    backed_up, _ = await written_after_backup(cluster)
    volume = cluster.files("db")[1]
    assert "requires replace" in await cluster.run(
        "vm backup restore db --name copy --discard-disks", code=None
    )
    await cluster.run("vm backup restore db --replace --discard-disks --start")
    await cluster.assert_runs_with("db", backed_up)
    assert not (cluster.state.old_disks or old_files(cluster) or volume.exists())


async def test_restore_without_room_to_keep_the_disks_names_the_option(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    backed_up, newest = await written_after_backup(cluster)
    for file in cluster.files("db"):
        content_file.write(file, 4096, b"y" * (512 << 10))
    free = 1 << 30

    async def all_free_space(*_: object) -> int:
        return free

    monkeypatch.setattr(restore_files, "free_bytes", lambda path: free)
    monkeypatch.setattr(restore_files, "reserve_bytes", all_free_space)
    code, output = await cluster.try_run("vm backup restore db --replace")
    assert code
    assert "--discard-disks" in output
    assert cluster.read("db") == newest
    await cluster.run("vm backup restore db --replace --discard-disks")
    assert cluster.read("db") == backed_up


@pytest.mark.parametrize("step", ["first rename", "hand-over"])
async def test_interrupted_restore_keeps_each_former_disk_once(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    await cluster.add_shared_pool()
    backed_up, newest = await written_after_backup(cluster, "--pool shared")
    interrupted, rename_all, hand_over = asyncio.Event(), keeping.rename_all, Staging.hand_over

    async def rename_one(ports: GatePorts, moves: list[keeping.Move]) -> None:
        await rename_all(ports, moves[:2])
        interrupted.set()
        raise BlixardError(Code.UNAVAILABLE, "interrupted")

    def hand_over_in_pool(staging: Staging, files: VmFiles) -> None:
        for staged in (cluster.root / "shared").rglob(staging.files.directory.name):
            staged.rename(staged.with_name(files.directory.name))
        loop.call_soon_threadsafe(interrupted.set)
        raise BlixardError(Code.UNAVAILABLE, "interrupted")

    loop = asyncio.get_running_loop()
    if step == "hand-over":  # Without a former root disk, the restored one could be taken for it.
        shutil.rmtree(cluster.files("db")[0].parent)
        newest = newest[1:]
        monkeypatch.setattr(Staging, "hand_over", hand_over_in_pool)
    else:
        monkeypatch.setattr(keeping, "rename_all", rename_one)
    await cluster.run("vm backup restore db --replace --start --no-wait")
    await interrupted.wait()
    await cluster["node1"].stop()
    monkeypatch.setattr(keeping, "rename_all", rename_all)
    monkeypatch.setattr(Staging, "hand_over", hand_over)
    await cluster["node1"].start()
    await cluster.assert_runs_with("db", backed_up)
    assert content(await old_disk(cluster, OldDiskCause.RESTORE)) == newest


async def test_replaced_disks_expire(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await written_after_backup(cluster)
    await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    monkeypatch.setattr(replaced_disks, "OLD_DISK_DAYS", 0)
    monkeypatch.setattr(retention_loop, "CHECK_SECONDS", 0.1)
    await cluster.run("vm backup restore db --replace")
    await rebuild(cluster, "web")
    await cluster.until(lambda: not cluster.state.old_disks)
    assert old_files(cluster) == []


@pytest.mark.parametrize("retention", ["0", "1h"])
async def test_permanent_deletion_of_a_vm_deletes_its_replaced_disks(
    cluster: OperatedCluster, retention: str
) -> None:
    await cluster.run(f"cluster retention --keep {retention}")
    await written_after_backup(cluster)
    await cluster.run("vm backup restore db --replace")
    await rebuild(cluster, "db")
    await cluster.run("vm delete db")
    if retention != "0":
        assert [disk.deleting for disk in cluster.state.old_disks.values()] == [False, False]
        await cluster.run("vm purge db")
    await cluster.until(lambda: not cluster.state.old_disks)
    assert old_files(cluster) == []


async def test_return_to_an_old_disk_of_a_former_tenant_needs_the_choice(
    cluster: OperatedCluster,
) -> None:
    _, newest = await written_after_backup(cluster)
    await cluster.run("vm backup restore db --replace")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    await cluster.run("vm update db --tenant blue")
    code, output = await cluster.try_run(f"vm recover db --old-disk {former.id} --force")
    assert code
    assert "--tenant blue gives the old disk's data to blue" in output
    await cluster.run(f"vm recover db --old-disk {former.id} --tenant blue")
    assert cluster.read("db") == newest


async def test_shared_old_disk_needs_its_node_and_keeps_its_pool(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await written_after_backup(cluster, "--pool shared")
    await cluster.run("vm backup restore db --replace")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    await cluster.run("vm migrate db --to node2")
    output = await cluster.run(f"vm recover db --old-disk {former.id}", code=None)
    assert "must be on node node1" in output
    await cluster.run("vm update db --pool default")
    await cluster.run("volume move db-data --pool default")
    await cluster.until(lambda: not list(disks_in(cluster.state, "shared")))
    assert f"holds old disk {former.id}" in await cluster.run("pool delete shared", code=None)


async def test_shared_old_disk_outlives_its_node(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.run("vm create db --node node2 --memory 64MiB --image tiny --pool shared")
    await cluster.run("vm backup create db")
    await cluster.run("vm stop db --force")
    await cluster.run("vm backup restore db --replace")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    await cluster.run("vm migrate db --to node1")
    await cluster.run("cluster remove node2")
    assert cluster.state.old_disks[former.id].node == "node1"
    await cluster.run(f"vm old-disk delete {former.id}")
    assert list((cluster.root / "shared").rglob("old-*")) == []


async def test_return_from_a_lost_shared_root_disk_leaves_nothing(cluster: OperatedCluster) -> None:
    await cluster.add_shared_pool()
    await cluster.run("vm create db --memory 64MiB --image tiny --pool shared")
    await cluster.run("vm backup create db")
    newest = cluster.write("db", "newest")
    await cluster.run("vm stop db --force")
    await cluster.run("vm backup restore db --replace")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    cluster.files("db")[0].unlink()
    await cluster.run(f"vm recover db --old-disk {former.id}")
    assert (cluster.read("db"), list(cluster.root.rglob("old-*"))) == (newest, [])


async def test_needed_old_disk_does_not_expire(cluster: OperatedCluster) -> None:
    await written_after_backup(cluster)
    await cluster.run("vm backup restore db --replace")
    former = await old_disk(cluster, OldDiskCause.RESTORE)
    cluster.files("db")[0].unlink()
    await cluster.run("vm start db", code=None)
    await cluster.until(lambda: lost_disks(cluster.vm("db")))
    ports = reconcile_ports(cluster["node1"])
    loop = RetentionLoop(ports, lambda: former.expires_at_ms, on_failure=pytest.fail)
    await loop._expire(former)
    assert not cluster.state.old_disks[former.id].deleting


async def replicated_after_backup(cluster: OperatedCluster) -> list[str]:
    """Create the stopped VM ``db``, whose replica has a delta. Return its newest data."""
    await cluster.add_hosts("node2")
    await cluster.add_vm("db")
    await cluster.run("vm backup create db")
    await cluster.replicate("db")
    newest = cluster.write("db", "newest")
    await cluster.run("vm stop db --force")
    await cluster.until(lambda: cluster.vm("db").kept_standbys[0].at_rest)
    return newest


async def backup_id(cluster: OperatedCluster) -> str:
    return (await cluster.run("--quiet vm backup list db")).split()[0]


async def test_replica_of_intact_disks_is_replaced_and_not_listed_again(
    cluster: OperatedCluster,
) -> None:
    await replicated_after_backup(cluster)
    before = cluster.vm("db")
    await cluster.run("vm backup restore db --replace")
    ports = reconcile_ports(cluster["node1"])
    for epoch in (before.permit_epoch, cluster.vm("db").permit_epoch):
        late = ReportStandbys(uuid=before.uuid, epoch=epoch, standbys=before.kept_standbys)
        assert (await ports.propose(late)).code is Code.CONFLICT
    await cluster.replicate("db")
    assert [disk.node for disk in cluster.state.old_disks.values()] == ["node1"]


@pytest.mark.parametrize("is_reachable", [True, False], ids=["reachable", "returns later"])
async def test_restore_keeps_the_replica_of_lost_disks(
    cluster: OperatedCluster, is_reachable: bool
) -> None:
    newest = await replicated_after_backup(cluster)
    for file in cluster.files("db"):
        file.unlink()
    await cluster.run("vm start db", code=None)
    await cluster.until(lambda: lost_disks(cluster.vm("db")))
    if not is_reachable:
        await cluster.lose("node2")
    await cluster.run(f"vm backup restore db {await backup_id(cluster)} --replace")
    if not is_reachable:
        await cluster.bring_back("node2")
    kept = await old_disk(cluster, OldDiskCause.REPLICA)
    assert (kept.node, kept.expires_at_ms, content(kept)) == ("node2", 0, newest)
    await cluster.replicate("db")
    assert not cluster.vm("db").diverged_replicas
    await cluster.run(f"vm recover db --old-disk {kept.id}")
    assert cluster.read("db") == newest


async def test_accepting_rolled_back_disks_keeps_the_newer_replica(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    older = await cluster.add_vm("db")
    await cluster.replicate("db")
    data, snapshot = cluster["node1"].data_dir, cluster.root / "snapshot"
    for name in ("vms", "volumes", "captures"):
        if (data / name).exists():
            shutil.copytree(data / name, snapshot / name)
    newest = cluster.write("db", "newest")
    await cluster.run("vm stop db --force")
    await cluster.until(lambda: cluster.vm("db").kept_standbys[0].at_rest)
    shutil.copytree(snapshot, data, dirs_exist_ok=True)
    await cluster.run("vm start db", code=None)
    await cluster.until(lambda: cluster.vm("db").rollback)

    await cluster.run("vm recover db --keep-disks")
    await cluster.run("vm start db")
    await cluster.assert_runs_with("db", older)
    assert content(await old_disk(cluster, OldDiskCause.REPLICA)) == newest
    await cluster.until(lambda: cluster.vm("db").has_copy)


async def test_failover_to_an_older_replica_keeps_the_newer_one(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3")
    older = await cluster.add_vm("db", node="node2")
    await cluster.run("vm update db --copies 2 --copy-every 1h")
    await cluster.until(lambda: sum(r.is_whole for r in cluster.vm("db").kept_standbys) == 2)
    await cluster.lose("node3")
    newest = write_texts(cluster.files("db"), "newest")
    await cluster.run("vm stop db --force")
    await cluster.until(lambda: any(r.at_rest for r in cluster.vm("db").kept_standbys))
    await cluster.lose("node2")
    await cluster.bring_back("node3")
    await cluster.run("vm recover db --node node3 --host-is-off --force")
    assert cluster.read("db") == older
    kept = await old_disk(cluster, OldDiskCause.REPLICA)
    assert (kept.node, content(kept)) == ("node1", newest)


async def test_gate_refuses_a_diverged_replica_that_was_not_kept(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def forget(*_: object) -> None:
        """Stand for an operation that does not set the replica aside."""

    await replicated_after_backup(cluster)
    monkeypatch.setattr(replica_gate, "_keep_if_diverged", forget)
    cluster.files("db")[0].unlink()
    await cluster.run("vm start db", code=None)
    await cluster.until(lambda: lost_disks(cluster.vm("db")))
    await cluster.run(f"vm backup restore db {await backup_id(cluster)} --replace")
    ports, uuid = reconcile_ports(cluster["node2"]), cluster.vm("db").uuid
    await ports.read_index()
    data = guest_data.replica(ports.pools.paths, uuid, await ports.replicas.directories(uuid))
    with pytest.raises(DeletionRefusedError, match="has yet to be set aside"):
        await ports.gate.admit(data, Cause.ORDERED)
