"""The remedies for the problems of VMs and volumes work, and keep the newest good data."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmState
from blixard.replication import promotion
from blixard.state.ha.requirements import fencing_blocker
from blixard.state.pools.orphans import is_misplaced
from tests.replication.test_verify import flip_in
from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.remedies import advised_commands

pytestmark = pytest.mark.slow

ROOT, VOLUME = 0, 1


def damage_header(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(b"junk")


async def damage_disks(cluster: OperatedCluster, *disks: int) -> None:
    """Damage disks of the VM web. The node checks the disks after the guest has crashed."""
    for disk in disks:
        damage_header(cluster.files("web")[disk])
    await cluster["node1"].backend.crash(cluster.vm("web").uuid)


async def test_stopped_guest_runs_again(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web")
    backend, uuid = cluster["node1"].backend, cluster.vm("web").uuid
    await backend.crash(uuid)
    await cluster.follow("vm_down", "vm/web", "vm start")
    await cluster.run("node cordon node1")
    await backend.crash(uuid)
    await cluster.follow("vm_down", "vm/web", "uncordon")
    await backend.fail_disk_read(uuid)
    await cluster.follow("vm_down", "vm/web", "vm resume")
    await cluster.run("vm update web --graphics vnc")
    await cluster.follow("vm_restart_required", "vm/web")
    await cluster.assert_runs_with("web", data)


async def test_failed_vm_that_is_meant_to_be_off_stays_off(cluster: OperatedCluster) -> None:
    faults = cluster["node1"].backend.faults
    refusal = BlixardError(Code.FAILED_PRECONDITION, "the definition is refused")
    faults.failure = lambda call, _: refusal if call == "define" else None
    await cluster.run("vm create web --node node1 --memory 64MiB --image tiny --no-start --no-wait")
    await cluster.problem("vm_down", "vm/web")
    faults.failure = lambda *_: None
    await cluster.run("node cordon node1")
    await cluster.follow("vm_down", "vm/web")
    assert cluster.vm("web").state is VmState.STOPPED
    assert "node1" in cluster.state.cordons


@pytest.mark.parametrize("damaged", [(ROOT,), (VOLUME,), (ROOT, VOLUME)], ids=str)
async def test_only_damaged_disks_are_restored(
    cluster: OperatedCluster, damaged: tuple[int, ...]
) -> None:
    saved = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    newest = cluster.write("web", "after the backup")
    await damage_disks(cluster, *damaged)
    await cluster.follow("vm_disk_damaged", "vm/web")
    await cluster.run("vm start web")
    expected = [(saved if disk in damaged else newest)[disk] for disk in (ROOT, VOLUME)]
    await cluster.assert_runs_with("web", expected)


async def test_damaged_vm_with_a_snapshot_is_restored_as_a_copy(cluster: OperatedCluster) -> None:
    saved = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await cluster.run("vm snapshot create web before")
    await damage_disks(cluster, ROOT)
    problem = await cluster.problem("vm_disk_damaged", "vm/web")
    await cluster.run_advice(problem)
    assert cluster.vm("web").kept_snapshots
    await cluster.run("vm delete web")
    await cluster.until_cleared(problem)
    assert cluster.read("web-restored") == saved


async def test_damaged_vm_with_deletion_protection_is_restored(cluster: OperatedCluster) -> None:
    saved = await cluster.add_vm("web", "--deletion-protection")
    await cluster.run("volume update web-data --deletion-protection")
    await cluster.run("vm backup create web")
    await damage_disks(cluster, ROOT, VOLUME)
    await cluster.follow("vm_disk_damaged", "vm/web")
    assert cluster.read("web") == saved
    assert cluster.vm("web").spec.deletion_protection
    assert cluster.state.volumes["web-data"].deletion_protection


async def test_damaged_disk_waits_for_its_unreachable_replica(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    data = cluster.write("web", "after the backup")
    await cluster.replicate("web")
    await cluster.lose("node2")
    await damage_disks(cluster, ROOT)
    assert "bring back node2" in (await cluster.problem("vm_disk_damaged", "vm/web")).remedy
    await cluster.bring_back("node2")
    await cluster.follow("vm_disk_damaged", "vm/web", "vm recover")
    await cluster.assert_runs_with("web", data)


@pytest.mark.parametrize("corrupt", [ROOT, VOLUME])
async def test_only_the_corrupt_disk_of_a_promoted_replica_is_restored(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, corrupt: int
) -> None:
    monkeypatch.setattr(promotion, "SMALL_BYTES", 0)
    await cluster.add_hosts("node2")
    saved = await cluster.add_vm("web", node="node2")
    await cluster.run("vm backup create web")
    data = cluster.write("web", "after the backup")
    await cluster.replicate("web")
    await cluster.lose("node2")
    for path in cluster["node1"].data_dir.glob("*/*/disk-*"):
        if data[corrupt].encode() in path.read_bytes():
            flip_in(path, data[corrupt].encode())
    await cluster.follow("vm_unreachable", "vm/web")

    problem = await cluster.problem("vm_disk_damaged", "vm/web")
    await cluster.run_advice(replace(problem, remedy=problem.remedy.partition("or accept")[0]))
    await cluster.until_cleared(problem)
    data[corrupt] = saved[corrupt]
    assert cluster.read("web") == data


async def test_restore_uses_the_newest_backup_of_all_stores(cluster: OperatedCluster) -> None:
    cluster["node1"].settings["backup.stores.usb"] = str(cluster.root / "usb")
    await cluster["node1"].restart()
    await cluster.run("vm backup init usb")
    await cluster.add_vm("web")
    await cluster.run("vm backup create web --store nas")
    data = cluster.write("web", "in the second store")
    await cluster.run("vm backup create web --store usb")
    await damage_disks(cluster, ROOT, VOLUME)
    unplugged = (cluster.root / "usb").rename(cluster.root / "unplugged")
    assert "specify one of" in await cluster.run("vm backup restore web --replace", code=1)
    unplugged.rename(cluster.root / "usb")
    await cluster.follow("vm_disk_damaged", "vm/web")
    assert cluster.read("web") == data


async def test_vms_of_a_lost_host_come_back_from_their_best_copies(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    options = {"pooled": "--pool shared", "replicated": "", "plain": "--deletion-protection"}
    data = {name: await cluster.add_vm(name, more, node="node2") for name, more in options.items()}
    await cluster.run("vm backup create --all")
    data |= {name: cluster.write(name, "after the backup") for name in ("pooled", "replicated")}
    await cluster.replicate("replicated")
    await cluster.lose("node2")
    for name in options:
        await cluster.follow("vm_unreachable", f"vm/{name}")

    await cluster.bring_back("node2")
    for disk in list(cluster.state.old_disks.values()):
        if disk.name != "pooled":
            await cluster.follow("old_disk", f"old-disk/{disk.id}", "delete")
    for name in options:
        await cluster.assert_runs_with(name, data[name])


async def test_shared_volume_survives_the_restore_of_its_vm(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.run("volume create web-data --size 1MiB --pool shared")
    saved = await cluster.add_vm("web", node="node2")
    await cluster.run("vm backup create web")
    newest = cluster.write("web", "after the backup")
    await cluster.lose("node2")
    await cluster.follow("vm_unreachable", "vm/web")
    await cluster.bring_back("node2")
    await cluster.until(lambda: not any(disk.awaited for disk in cluster.state.old_disks.values()))
    await cluster.assert_runs_with("web", [saved[ROOT], newest[VOLUME]])


async def test_writes_of_a_split_brain_can_be_saved(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web", node="node2")
    await cluster.replicate("web")
    await cluster.lose("node2", guests_survive=True)
    unreplicated = cluster.write("web", "during the partition")
    await cluster.run("node cordon node1")
    await cluster.follow("vm_unreachable", "vm/web", "--force")
    data = cluster.write("web", "after the failover")
    await cluster.bring_back("node2")

    (key,) = cluster.state.old_disks
    problem = await cluster.problem("split_brain", f"old-disk/{key}", "delete")
    listing, deletion = map(shlex.join, advised_commands(problem.remedy))
    files = re.findall(r"/\S+\.qcow2", await cluster.run(listing))
    assert [read_text(path) for path in files] == unreplicated
    await cluster.run(deletion)
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


async def test_deletions_on_a_lost_host_spare_the_other_disks(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    data = await cluster.add_vm("web", node="node2")
    await cluster.replicate("web")
    await cluster.run("volume create old-data --size 1MiB --pool shared")
    _, kept = await cluster.add_vm("old", "--pool shared", node="node2")
    root_disk, volume = cluster.files("old")
    await cluster.lose("node2")
    await cluster.run("vm update web --volume web-data --volume late,size=1MiB --no-wait")
    await cluster.run("vm delete old --force --no-wait")
    await cluster.follow("vm_deletion_waiting", "vm/old")
    await cluster.until(lambda: not root_disk.exists())
    assert read_text(volume) == kept
    await cluster.follow("vm_unreachable", "vm/web")
    await cluster.follow("volume_detached", "volume/late")
    await cluster.assert_runs_with("web", data)


async def test_deletion_of_a_lost_volume_keeps_its_backup(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    volume = cluster.files("web")[VOLUME]
    await cluster.run("vm update web --no-volumes")
    await cluster.run("vm stop web")
    volume.unlink()
    await cluster["node1"].restart()
    await cluster.problem("volume_lost", "volume/web-data")
    for command in ("update web", "create new --image tiny"):
        assert "web-data is lost" in await cluster.run(f"vm {command} --volume web-data", code=1)
    await cluster.follow("volume_lost", "volume/web-data")
    await cluster.assert_backup_has("web", data)


async def test_highly_available_vm_is_protected_again(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    data = await cluster.add_vm("web", node="node3")
    await cluster.replicate("web")
    await cluster.until(lambda: not fencing_blocker(cluster.state, "node3"))  # the first lease
    await cluster.run("vm update web --ha restart --max-loss 3h")
    await cluster.run("cluster ha disarm")
    await cluster.until(lambda: not cluster.vm("web").is_armed)
    await cluster.lose("node3")
    await cluster.follow("ha_vm_down", "vm/web", "vm recover")
    await cluster.bring_back("node3")
    await cluster.follow("ha_disarmed", "cluster")
    await cluster.until(lambda: cluster.vm("web").is_armed)

    others = cluster.hosts.keys() - {cluster.vm("web").node}
    for node in others:
        await cluster.run(f"node cordon {node}")
    problem = await cluster.problem("ha_vm_unprotected", "vm/web", "vm show")
    assert "cordoned" in await cluster.run_advice(problem)
    for node in others:
        await cluster.follow("node_cordoned", f"node/{node}")
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)
    await cluster.run("cluster ha disarm")


async def test_replication_resumes_when_its_cause_is_gone(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web")
    await cluster.run("node cordon node2")
    await cluster.run("vm update web --copies 1 --copy-every 5s --no-wait")
    problem = await cluster.problem("replication_lagging", "vm/web")
    assert problem.detail in await cluster.run_advice(problem)
    await cluster.run("node uncordon node2")
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


async def test_migration_to_a_lost_host_is_ended(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    data = await cluster.add_vm("web", "--pool shared")
    error = BlixardError(Code.UNAVAILABLE, "libvirtd hangs")
    cluster["node2"].backend.faults.failure = lambda call, _: error if call == "start" else None
    key = (await cluster.client.migrate_vm("web", "node2")).id
    await cluster.until(lambda: cluster.vm("web").node == "node2")
    await cluster.lose("node2")
    problem = await cluster.problem("migration_waiting", f"operation/{key}")
    assert problem.detail in await cluster.run_advice(
        await cluster.problem("vm_unreachable", "vm/web")
    )
    await cluster.run(" ".join(*advised_commands(problem.detail)))
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


async def test_guest_on_the_wrong_node_is_restarted_on_its_own(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.stray_loop.DOMAIN_SECONDS", 0.5)
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.add_vm("web", "--pool shared", node="node2")
    host, uuid = cluster["node2"], cluster.vm("web").uuid
    running_domain = shutil.copytree(host.data_dir / "fake", cluster.root / "domains")
    await cluster.run("vm stop web")
    await cluster.run("vm migrate web --to node1")
    await cluster.until(lambda: is_misplaced(cluster.state, uuid, "node2"))
    await host.stop()
    shutil.copytree(running_domain, host.data_dir / "fake", dirs_exist_ok=True)
    await host.start()
    data = cluster.write("web", "on the wrong node")

    problem = await cluster.problem("guest_on_wrong_node", "vm/web", f"virsh shutdown {uuid}")
    await host.backend.force_off_externally(uuid)
    await cluster.run_advice(problem)
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)
