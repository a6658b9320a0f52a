"""Volumes that are left out of backups or replicas, through the CLI of complete daemons."""

from __future__ import annotations

import json

import pytest

from blixard.hypervisor.fake.content import DiskContent
from blixard.model.vm_recovery import OldDiskCause
from blixard.model.volume import MIB
from blixard.state.nodes.removal import describe_data_loss
from blixard.state.vm.lost_disks import lost_disks
from tests.backups.test_replaced_disks import cluster, content, old_disk
from tests.support.clusters.operated import OperatedCluster

__all__ = ["cluster"]


async def add_db(cluster: OperatedCluster, options: str, *, node: str = "node1") -> list[str]:
    """Create the VM ``db``, whose volume ``tmp`` has the options and lies between two others."""
    volumes = f"--volume tmp,size=3MiB,{options} --volume log,size=1MiB"
    return await cluster.add_vm("db", volumes, node=node)


def blank_tmp(data: list[str]) -> list[str]:
    return [*data[:2], "", data[3]]


async def newest_backup_volumes(cluster: OperatedCluster) -> tuple[str, ...]:
    await cluster.run("vm backup create db")
    listed = json.loads(await cluster.run("vm backup list db --output json"))
    return tuple(max(listed, key=lambda backup: backup["version"]["log_index"])["volumes"])


async def until_copied(cluster: OperatedCluster, name: str) -> None:
    await cluster.until(lambda: not (cluster.vm(name).restoring or cluster.vm(name).live_copy))


@pytest.mark.parametrize("mode", ["", "--live"])
async def test_deleted_vm_gets_its_excluded_volume_blank(cluster: OperatedCluster, mode: str):
    data = await add_db(cluster, "backup=false,iops-limit=50")
    assert await newest_backup_volumes(cluster) == ("db-data", "log")
    disks = cluster.vm("db").spec.disks
    await cluster.run("vm delete db --force")
    await cluster.until(lambda: not cluster.state.vms)
    for disk in disks:
        await cluster.run(f"volume delete {disk.volume}")
    await cluster.until(lambda: not cluster.state.volumes)
    for uuid in list(cluster.state.deleted_vms):
        await cluster.client.purge_deleted_vm("db", uuid=uuid)
    await cluster.until(lambda: not cluster.state.deleted_vms)

    warning = "volume tmp was left out of the backup: the VM gets it blank"
    assert warning in await cluster.run(f"vm backup restore db --dry-run {mode}")
    await cluster.run(f"vm backup restore db {mode}")
    await until_copied(cluster, "db")
    assert (cluster.read("db"), cluster.vm("db").spec.disks) == (blank_tmp(data), disks)
    assert DiskContent(cluster.files("db")[2]).size_bytes == 3 * MIB


@pytest.mark.parametrize("mode", ["", "--live"])
@pytest.mark.parametrize(
    ("then", "now"), [("false", "false"), ("false", "true"), ("true", "false")]
)
async def test_restore_in_place_and_its_undoing_leave_the_volume_alone(
    cluster: OperatedCluster, then: str, now: str, mode: str
):
    saved = await add_db(cluster, f"backup={then}")
    await cluster.run("vm backup create db")
    newest = cluster.write("db", "newest")
    await cluster.run(f"vm update db --add-volume tmp,backup={now} --add-volume log,iops-limit=9")
    await cluster.run("vm stop db --force")
    disks, file = cluster.vm("db").spec.disks, cluster.files("db")[2]

    assert "keeps its current data" in await cluster.run(f"vm backup restore db --replace {mode}")
    await until_copied(cluster, "db")
    assert cluster.read("db") == [*saved[:2], newest[2], saved[3]]
    assert (cluster.vm("db").spec.disks, cluster.files("db")[2]) == (disks, file)
    old = await old_disk(cluster, OldDiskCause.RESTORE)
    assert content(old) == sorted([*newest[:2], newest[3]])

    await cluster.run(f"vm recover db --old-disk {old.id}")
    await cluster.until(lambda: not cluster.vm("db").recovering)
    assert (sorted(cluster.read("db")), {*cluster.vm("db").spec.disks}) == (newest, {*disks})


async def test_volume_that_is_backed_up_again_is_complete(cluster: OperatedCluster):
    await add_db(cluster, "backup=true")
    await cluster.run("vm backup create db")
    assert "brings it back blank" in await cluster.run("vm update db --add-volume tmp,backup=no")
    data = cluster.write("db", "while left out")
    assert await newest_backup_volumes(cluster) == ("db-data", "log")
    refusal = await cluster.run("vm backup restore-disk db --disk tmp --to other", code=None)
    assert "has no volume tmp" in refusal
    await cluster.run("vm update db --add-volume tmp")
    assert await newest_backup_volumes(cluster) == ("db-data", "tmp", "log")
    await cluster.assert_backup_has("db", data)


async def test_drill_and_clone_of_a_vm_with_an_excluded_volume(cluster: OperatedCluster):
    data = await add_db(cluster, "backup=false,replicate=false")
    await cluster.run("vm backup create db")
    await cluster.run("vm backup drill db --console-text ''")
    await cluster.run("vm clone db copy")
    await cluster.until(lambda: not cluster.vm("copy").clone_of)
    options = [(disk.is_backed_up, disk.is_replicated) for disk in cluster.vm("copy").spec.disks]
    assert (cluster.read("copy"), options) == (data, [(True, True), (False, False), (True, True)])


async def test_restore_over_a_dead_host_brings_the_volume_back_blank(cluster: OperatedCluster):
    await cluster.add_hosts("node2")
    data = await add_db(cluster, "backup=false", node="node2")
    await cluster.run("vm backup create db")
    await cluster.lose("node2")
    assert "gets it blank" in await cluster.run("vm backup restore db --replace --host-is-off")
    await until_copied(cluster, "db")
    assert cluster.read("db") == blank_tmp(data)
    await cluster.bring_back("node2")
    assert content(await old_disk(cluster, OldDiskCause.FAILOVER)) == data


async def test_restore_over_a_dead_host_spares_a_volume_in_a_shared_pool(cluster: OperatedCluster):
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    data = await add_db(cluster, "backup=false,pool=shared", node="node2")
    await cluster.run("vm backup create db")
    await cluster.lose("node2")
    refusal = await cluster.run("vm backup restore db --replace --host-is-off", code=None)
    assert "has survived in a shared pool" in refusal
    await cluster.follow("vm_unreachable", "vm/db")
    await cluster.assert_runs_with("db", data)
    assert not cluster.vm("db").spec.disks[1].is_backed_up


@pytest.mark.parametrize("is_backed_up", [False, True])
async def test_lost_volume_is_replaced_without_a_failover(
    cluster: OperatedCluster, is_backed_up: bool
):
    await cluster.add_hosts("node2")
    data = await add_db(cluster, f"replicate=false,backup={is_backed_up}")
    await cluster.run("vm backup create db")
    await cluster.replicate("db")
    cluster.files("db")[2].unlink()
    await cluster.run("vm stop db --force")
    await cluster.until(lambda: lost_disks(cluster.vm("db")))
    await cluster.follow("vm_disk_lost", "vm/db")
    await cluster.run("vm start db")
    await cluster.assert_runs_with("db", data if is_backed_up else blank_tmp(data))
    assert cluster.vm("db").node == "node1"


async def test_last_copy_of_a_volume_stays_in_the_replica(cluster: OperatedCluster):
    await cluster.add_hosts("node2")
    await add_db(cluster, "replicate=true")
    await cluster.replicate("db")
    cluster.files("db")[2].unlink()  # The guest keeps running, so the state shows no loss.
    code, output = await cluster.try_run("vm update db --add-volume tmp,replicate=false")
    assert (code != 0, "replica" in output) == (True, True), output
    assert cluster.vm("db").spec.disks[1].is_replicated


async def test_failover_blanks_the_volume_and_a_return_brings_its_data_back(
    cluster: OperatedCluster,
):
    await cluster.add_hosts("node2")
    data = await add_db(cluster, "replicate=false", node="node2")
    await cluster.replicate("db")
    disks = cluster.vm("db").spec.disks
    await cluster.lose("node2")
    assert "the volumes tmp" in describe_data_loss(cluster.state, "node2")
    note = "volume tmp is left out of replicas: the VM gets it blank"
    assert note in await cluster.run("vm recover db --dry-run")
    await cluster.run("vm recover db --host-is-off")
    await cluster.assert_runs_with("db", blank_tmp(data))
    assert cluster.vm("db").spec.disks == disks
    assert DiskContent(cluster.files("db")[2]).size_bytes == 3 * MIB

    await cluster.bring_back("node2")
    old = await old_disk(cluster, OldDiskCause.FAILOVER)
    assert content(old) == data
    await cluster.run(f"vm recover db --old-disk {old.id}")
    await cluster.until(lambda: not cluster.vm("db").recovering)
    await cluster.assert_runs_with("db", data)


async def test_migration_to_the_replica_node_copies_the_volume(cluster: OperatedCluster):
    await cluster.add_hosts("node2")
    data = await add_db(cluster, "replicate=false")
    await cluster.replicate("db")
    assert "volume tmp is left out" in await cluster.run("vm migrate db --to node2 --dry-run")
    await cluster.run("vm migrate db --to node2")
    await cluster.until(lambda: cluster.vm("db").node == "node2")
    await cluster.assert_runs_with("db", data)


async def test_pool_of_a_disk_creates_and_moves_its_volume(cluster: OperatedCluster):
    await cluster.add_shared_pool()
    data = await add_db(cluster, "pool=shared")
    assert cluster.state.volumes["tmp"].location.pool == "shared"
    revision = cluster.vm("db").revision
    await cluster.run("vm update db --add-volume tmp,pool=shared --add-volume log,pool=default")
    await cluster.run("vm update db --add-volume tmp")
    assert cluster.vm("db").revision == revision
    await cluster.run("vm update db --add-volume tmp,pool=default --add-volume log,pool=shared")
    await cluster.run("vm wait db --for disks_moved")
    pools = [cluster.state.volumes[name].location.pool for name in ("tmp", "log")]
    assert (pools, cluster.read("db")) == (["", "shared"], data)
    assert not any(disk.pool for disk in cluster.vm("db").spec.disks)
    assert "no pool slow" in await cluster.run("vm update db --add-volume tmp,pool=slow", code=None)
