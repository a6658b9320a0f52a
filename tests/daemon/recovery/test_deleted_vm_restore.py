"""A deleted VM returns from its backup with the newest data that still exists."""

from __future__ import annotations

import shlex

import pytest

from tests.support.clusters.operated import OperatedCluster
from tests.support.remedies import advised_commands

pytestmark = pytest.mark.slow


async def delete(cluster: OperatedCluster, name: str = "db") -> None:
    await cluster.run(f"vm delete {name} --force")


async def deleted_after_backup(
    cluster: OperatedCluster, node: str = "node1"
) -> tuple[list[str], list[str]]:
    """Return the data of the VM ``db`` at its backup, and at its deletion."""
    saved = await cluster.add_vm("db", node=node)
    await cluster.run("vm backup create db")
    newest = cluster.write("db", "newest")
    await delete(cluster)
    return saved, newest


async def follow(cluster: OperatedCluster, output: str) -> None:
    (command,) = advised_commands(" ".join(output.split()))
    await cluster.run(shlex.join(command))


async def test_the_vm_returns_with_its_surviving_volume(cluster: OperatedCluster) -> None:
    saved, newest = await deleted_after_backup(cluster)
    assert "DeleteVm" in await cluster.run("audit list --method DeleteVm --vm db")
    await cluster.run("volume resize db-data --size 2MiB")
    for option in ("--dry-run", "--start"):
        output = await cluster.run(f"vm backup restore db {option}")
        assert "volume db-data still exists, and is attached again" in output
    await cluster.assert_runs_with("db", [saved[0], newest[1]])
    assert list(cluster.state.volumes) == ["db-data"]
    await cluster.assert_backup_has("db", saved)
    await cluster.run("vm stop db")
    await cluster.run("vm backup restore db --replace --start")
    await cluster.assert_runs_with("db", saved)


async def test_only_the_deleted_volume_is_restored(cluster: OperatedCluster) -> None:
    await cluster.add_vm("db", "--volume logs,size=1MiB --volume cache,size=1MiB,backup=false")
    saved = cluster.read("db")
    await cluster.run("vm backup create db")
    newest = cluster.write("db", "newest")
    await delete(cluster)
    await cluster.run("volume delete logs")
    await cluster.run("vm backup restore db --live")
    await cluster.run("vm wait db --for copied")
    await cluster.assert_runs_with("db", [saved[0], newest[1], saved[2], newest[3]])
    assert [disk.volume for disk in cluster.vm("db").spec.disks] == ["db-data", "logs", "cache"]


async def test_the_vm_is_placed_with_its_volume(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    saved, newest = await deleted_after_backup(cluster, "node2")
    assert (await cluster.client.restore_vm("db", dry_run=True)).node == "node2"
    await follow(cluster, await cluster.run("vm backup restore db --node node1", code=1))
    await cluster.run("vm backup restore db --node node1 --start")
    await cluster.assert_runs_with("db", [saved[0], newest[1]])


async def test_a_volume_that_another_vm_holds_is_not_bypassed(cluster: OperatedCluster) -> None:
    saved, newest = await deleted_after_backup(cluster)
    await cluster.run("vm create other --memory 64MiB --image tiny --volume db-data")
    await cluster.run("vm stop other")
    refusal = await cluster.run("vm backup restore db --start", code=1)
    await cluster.assert_backup_has("db", saved)
    await follow(cluster, refusal)
    await cluster.until(lambda: not cluster.state.vm_by_volume("db-data"))
    await cluster.run("vm backup restore db --start")
    await cluster.assert_runs_with("db", [saved[0], newest[1]])


async def test_a_volume_with_another_uuid_is_only_offered(cluster: OperatedCluster) -> None:
    saved = await cluster.add_vm("db")
    await cluster.run("vm backup create db")
    await cluster.run("vm stop db")
    await cluster.run("vm backup restore db --replace --start")
    newest = cluster.write("db", "newest")
    await delete(cluster)
    output = await cluster.run("vm backup restore db")
    assert cluster.read("db") == saved
    await follow(cluster, output)
    await cluster.run("vm start db")
    await cluster.assert_runs_with("db", [saved[0], newest[1]])


async def test_a_volume_on_a_lost_host_blocks_until_its_removal(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    saved, _ = await deleted_after_backup(cluster, "node2")
    await cluster.lose("node2")
    assert "bring that node back" in await cluster.run("vm backup restore db --start", code=1)
    await cluster.run("cluster remove node2 --data-lost")
    await cluster.run("vm backup restore db --start")
    await cluster.assert_runs_with("db", saved)


@pytest.mark.parametrize("retention", ["0", "7d"])
async def test_the_original_returns_after_an_empty_namesake(
    cluster: OperatedCluster, retention: str
) -> None:
    saved = await cluster.add_vm("db")
    original = await cluster.client.backup_vm("db")
    await delete(cluster)
    await cluster.run(f"cluster retention --keep {retention}")
    await cluster.add_vm("db")
    newest = cluster.write("db", "namesake")
    await cluster.run("vm backup create db")
    assert original.uuid[:8] in await cluster.run("vm backup list db")
    await delete(cluster)
    if retention == "0":
        output = await cluster.run("vm backup restore db --dry-run")
        assert f"give the backup ID {original.id}" in output
    await cluster.run(f"vm backup restore db {original.id} --start")
    await cluster.assert_runs_with("db", [saved[0], newest[1]])
    assert cluster.vm("db").uuid == original.uuid


async def test_a_surviving_shared_volume_turns_replication_off(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.add_vm("db")
    await cluster.replicate("db")
    await cluster.run("vm backup create db")
    await delete(cluster)
    await cluster.run("volume move db-data --pool shared --wait")
    assert "replication is turned off" in await cluster.run("vm backup restore db --start")
    assert [disk.volume for disk in cluster.vm("db").spec.disks] == ["db-data"]
