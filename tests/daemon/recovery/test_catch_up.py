"""State restores in which hosts are lost, return late, or have a second copy of a VM."""

from __future__ import annotations

import asyncio
import shlex
import shutil

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.descriptions import FoundData
from blixard.reconcile.descriptions.store import DescriptionStore
from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.state_restore import RaftRestore
from tests.support.remedies import advised_commands

pytestmark = pytest.mark.slow

RESTORE_VMS = "cluster recovery restore-vms"


async def saved_with_vm(cluster: OperatedCluster, node: str = "node1") -> RaftRestore:
    """Back up the VM db, and then the state of two nodes."""
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node=node)
    await cluster.run("vm backup create db")
    await (restore := RaftRestore(cluster)).save()
    return restore


async def migrate(cluster: OperatedCluster) -> list[str]:
    await cluster.run("vm migrate db --to node2")
    return cluster.write("db", "migrated")


async def is_running(cluster: OperatedCluster, node: str) -> bool:
    observed = await cluster[node].backend.observe(cluster.vm("db").uuid)
    return observed is not None and observed.state is DomainState.RUNNING


async def old_disk_texts(cluster: OperatedCluster) -> list[str]:
    await cluster.until(lambda: any(old.paths for old in cluster.state.old_disks.values()))
    (old_disk,) = cluster.state.old_disks.values()
    return list(map(read_text, old_disk.paths))


async def test_undeleted_vm_outlives_its_former_retention(cluster: OperatedCluster) -> None:
    await cluster.run("cluster retention --keep 20s")
    for name in ("db", "expired"):
        await cluster.add_vm(name)
        await cluster.run(f"vm delete {name} --force")
    await (restore := RaftRestore(cluster)).save()
    await cluster.run("vm undelete db")
    await cluster.run("vm start db")
    data = cluster.write("db", "undeleted")
    await cluster.until(lambda: not cluster.state.deleted_vms)
    await restore.restore()
    plan = await cluster.run("cluster recovery resume --dry-run")
    assert "VM db was undeleted" in plan and cluster.state.restore_pause
    assert "pause ends:\n  the deleted VM expired on node1, which has expired\nbackup" in plan
    await cluster.run("cluster recovery resume")
    await cluster.until(lambda: not cluster.state.deleted_vms)
    await cluster.assert_runs_with("db", data)


async def test_no_worker_acts_while_the_scan_fails(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_vm("db")
    await (restore := RaftRestore(cluster)).save()
    scan, unexamined = DescriptionStore.scan, []

    async def fail_at_first(store: DescriptionStore, pool: str = "") -> list[FoundData]:
        if len(unexamined) == 3:
            return await scan(store, pool)
        unexamined.append(store._pools.paths.state.vm("db").unexamined)
        raise BlixardError(Code.UNAVAILABLE, "Input/output error")

    monkeypatch.setattr(DescriptionStore, "scan", fail_at_first)
    await restore.restore()
    assert unexamined == [True] * 3


async def test_purged_vms_are_told_from_lost_vms(cluster: OperatedCluster) -> None:
    data = {name: await cluster.add_vm(name) for name in ("lost", "wanted")}
    await cluster.add_vm("purged", "--deletion-protection")
    await cluster.run("vm backup create --all")
    await (restore := RaftRestore(cluster)).save()
    await cluster.run("vm update purged --no-deletion-protection")
    await cluster.run("vm delete purged wanted --force")
    directory = cluster.files("lost")[0].parent
    await cluster["node1"].power_off()
    shutil.rmtree(directory)
    await restore.restore()

    await cluster.problem("vm_disk_lost", "vm/purged", "seems to have been deleted")
    assert "1 of 3 VMs" in await cluster.run(RESTORE_VMS, code=1)
    purged, wanted = map(advised_commands, (await cluster.client.recovery_plan()).undecided)
    for command in (*purged[:-1], wanted[-1]):
        await cluster.run(shlex.join(command))
    assert {*cluster.state.vm_names} == {*data}
    for name, written in data.items():
        await cluster.assert_runs_with(name, written)


async def test_undeleted_vm_starts_without_its_lost_volume(cluster: OperatedCluster) -> None:
    await cluster.run("cluster retention --keep 1d")
    data = await cluster.add_vm("db")
    await cluster.run("vm delete db --force")
    await (restore := RaftRestore(cluster)).save()
    await cluster.run("volume delete db-data")
    await restore.restore()
    await cluster.problem("volume_lost", "volume/db-data")
    assert "is lost" in await cluster.run("vm undelete db")
    await cluster.run("vm start db")
    await cluster.assert_runs_with("db", data[:1])


async def test_replica_that_the_state_lacks_beats_the_backup(cluster: OperatedCluster) -> None:
    restore = await saved_with_vm(cluster, "node2")
    data = cluster.write("db", "replicated")
    await cluster.replicate("db")
    await cluster["node2"].power_off()
    await restore.restore()
    assert "failed over" in await cluster.run(f"{RESTORE_VMS} --hosts-are-off")
    await cluster.run("cluster recovery resume")
    await cluster.assert_runs_with("db", data)


async def test_host_that_returns_after_the_pause_keeps_its_guest(cluster: OperatedCluster) -> None:
    restore = await saved_with_vm(cluster)
    data = await migrate(cluster)
    await restore.restore()
    assert "node2 has not returned" in await cluster.run(RESTORE_VMS, code=None)
    assert "left untouched:\n  node node2" in await cluster.run("cluster recovery resume")
    await restore.bring_back("node2")
    assert cluster.vm("db").node == "node2" and not await is_running(cluster, "node1")
    await cluster.until(lambda: not cluster.state.old_disks)
    await cluster.run("vm migrate db --to node1")
    await cluster.assert_runs_with("db", data)


async def test_diverged_copies_are_both_kept(cluster: OperatedCluster) -> None:
    restore = await saved_with_vm(cluster)
    theirs = await migrate(cluster)
    await restore.restore()
    await cluster.run(f"{RESTORE_VMS} --hosts-are-off")
    ours = cluster.write("db", "restored")
    await restore.bring_back("node2")
    assert "a second guest of VM db" in await cluster.run("cluster recovery resume")
    await cluster.problem("guest_on_wrong_node", "vm/db")
    assert await is_running(cluster, "node2")
    await cluster["node2"].restart()
    await cluster["node2"].backend.destroy(cluster.vm("db").uuid)
    assert await old_disk_texts(cluster) == theirs
    await cluster.assert_runs_with("db", ours)

    (key,) = cluster.state.old_disks
    await cluster.problem("split_brain", f"old-disk/{key}", f"--old-disk {key}")
    await cluster.run("vm stop db")
    await cluster.run(f"vm recover db --old-disk {key}")
    assert (cluster.read("db"), await old_disk_texts(cluster)) == (theirs, ours)
    assert not (await cluster.client.recovery_plan()).undecided


async def test_host_that_was_declared_off_keeps_all_newer_disks(cluster: OperatedCluster) -> None:
    restore = await saved_with_vm(cluster, "node2")
    await cluster.run("vm update db --volume db-data --volume extra,size=1MiB")
    theirs = cluster.write("db", "newer")
    await restore.restore()
    await cluster.run(f"{RESTORE_VMS} --hosts-are-off")
    await restore.bring_back("node2")
    assert await old_disk_texts(cluster) == theirs
    assert "may have writes that VM db lacks" in await cluster.run("cluster recovery status")
    assert await is_running(cluster, "node1") and not await is_running(cluster, "node2")


async def test_copy_that_a_failover_has_left_never_starts(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node3")
    restore = await saved_with_vm(cluster, "node2")
    stale = cluster.read("db")
    await cluster.lose("node2")
    await cluster.run(
        "vm backup restore db --replace --from node2 --host-is-off --start --node node3"
    )
    data = cluster.write("db", "failed over")
    for _ in range(2):  # The first attempt must not make the stale copy look new.
        await restore.restore("node2")
        await cluster.run("vm update db --add-label attempt=failed")
        assert cluster.vm("db").state == "stopped"
    await restore.bring_back("node3")
    await cluster.assert_runs_with("db", data)
    assert await old_disk_texts(cluster) == stale


async def test_shared_pool_gives_back_the_vms_of_a_lost_host(cluster: OperatedCluster) -> None:
    await cluster.add_shared_pool()
    await (restore := RaftRestore(cluster)).save()
    await cluster.add_hosts("node2")
    await cluster.until(lambda: "node2" in cluster.state.pools["shared"].verified)
    await cluster.add_vm("db", "--pool shared", node="node2")
    await cluster.run("volume move db-data --pool shared")
    await cluster.until(lambda: cluster.state.volumes["db-data"].location.obsolete is None)
    data, spec = cluster.write("db", "shared"), cluster.vm("db").spec
    await cluster["node2"].power_off()
    await restore.restore()
    await cluster.run(f"{RESTORE_VMS} --hosts-are-off")
    await cluster.assert_runs_with("db", data)
    assert (cluster.vm("db").node, cluster.vm("db").spec) == ("node1", spec)


async def test_guests_without_descriptions_are_left_alone(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    restore = await saved_with_vm(cluster)
    await migrate(cluster)
    await cluster.run("vm update web --volume web-data --volume extra,size=1MiB")
    for host in reversed(cluster.hosts.values()):
        await host.stop()
        await asyncio.to_thread(shutil.rmtree, host.data_dir / "descriptions")
    await restore.restore("node2")
    await cluster.problem("guest_on_wrong_node", "vm/db")
    assert "node2 has a domain of the VM" in await cluster.run(RESTORE_VMS, code=None)
    assert not await is_running(cluster, "node1")
    assert "newer than its record" in cluster.vm("web").report.message
    assert "extra" in (await cluster["node1"].backend.observe(cluster.vm("web").uuid)).volumes
