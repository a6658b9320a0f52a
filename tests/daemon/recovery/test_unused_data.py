"""One list has all data that no VM uses, and each of its commands works."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock
from uuid import uuid4

import pytest

from blixard.cli.cluster import unused
from blixard.hypervisor.host import locks, pools
from blixard.hypervisor.host.layout import root_of
from blixard.model.data_version import UNVERSIONED
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUpRecord, UndecidedData
from blixard.model.replicated.descriptions import DataKind, DataRef, SharedRecords
from blixard.model.unused_data import UnusedData
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.unused.finder import Finder
from blixard.services.unused import listing, selection
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.lost_disks import lost_disks
from tests.support.clusters import records
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts
from tests.support.storage.local_pool import (
    add_pooled_vm,
    assert_is_complete,
    create_pool,
    disk_files,
    pool_layout,
    read_disks,
)
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.image_copies.INTERVAL_SECONDS", 0.1)
    monkeypatch.setattr("blixard.reconcile.host.stray_loop.RETRY_SECONDS", 0.1)


async def listed(cluster: OperatedCluster) -> dict[str, UnusedData]:
    reply = await cluster.client.unused_data()
    assert not reply.warnings
    return {entry.name: entry for entry in reply.entries}


async def run(cluster: OperatedCluster, command: str, code: int = 0) -> str:
    return await cluster.run(command.removeprefix("blixard "), code=code)


async def orphan(cluster: OperatedCluster, name: str, *directories: Path) -> None:
    """Delete a VM and its volume, and put their files back."""
    await cluster.run(f"vm stop {name} --force")
    for number, directory in enumerate(directories):
        shutil.copytree(directory, cluster.root / f"saved-{number}")
    await cluster.run(f"vm delete {name}")
    await cluster.run(f"volume delete {name}-data")
    await cluster["node1"].stop()
    for number, directory in enumerate(directories):
        shutil.copytree(cluster.root / f"saved-{number}", directory, dirs_exist_ok=True)
    await cluster["node1"].start()


async def new_cluster(cluster: OperatedCluster, options: str = "") -> str:
    """Reinstall the only host, and create the pool again."""
    await cluster["node1"].reinstall()
    await cluster.until(lambda: cluster.state.level == c.FEATURE_LEVEL)
    return await create_pool(cluster, options)


@pytest.mark.parametrize("options", ["", "--shared"])
async def test_pool_is_imported_into_a_new_cluster(cluster: OperatedCluster, options: str) -> None:
    assert "warning" not in await create_pool(cluster, options)
    (cluster.root / "user-data").write_text("#cloud-config\n")
    data = await add_pooled_vm(
        cluster, "db", f"--tenant red --image tiny:1 --user-data {cluster.root}/user-data"
    )
    await cluster.run("volume create spare --size 1MiB --pool fast")
    former, old_root = cluster.vm("db"), pool_layout(cluster).vms.parent
    assert "blixard pool import fast --dry-run" in await new_cluster(cluster, options)

    plan = await cluster.run("pool import fast --dry-run")
    assert "volume db-data, snapshot before" in plan and "the user-data is dropped" in plan
    assert "--old-cluster-is-off" in await cluster.run("pool import fast", code=1)
    entry = (await listed(cluster))["db"]
    for action in ("adopt", "delete"):
        assert "may still use" in await cluster.run(f"unused {action} {entry.id}", code=1)
    assert not cluster.state.vms and not cluster.state.images

    assert "is-off" not in entry.restore_command + entry.delete_command
    await run(cluster, f"{entry.restore_command} --old-cluster-is-off")
    vm = cluster.vm("db")
    assert (vm.uuid, vm.owner, vm.spec, vm.power) == (former.uuid, "red", former.spec, "stopped")
    assert set(cluster.state.volumes) == {"db-data", "spare"}
    await assert_is_complete(cluster, "db", data)
    assert not await listed(cluster) and not list(old_root.glob("images/*"))
    assert "nothing to import" in await run(cluster, entry.restore_command)
    await cluster.run("vm delete db --force")
    assert not list((cluster.root / "fast").rglob("root.qcow2"))


async def test_interrupted_import_loses_nothing(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    await new_cluster(cluster)

    async def fail(*arguments: object) -> None:
        raise BlixardError(Code.FAILED_PRECONDITION, "interrupted")

    with monkeypatch.context() as patch:
        patch.setattr("blixard.services.base.context.CallContext.commit", fail)
        await cluster.run("pool import fast --old-cluster-is-off", code=1)
    entry = (await listed(cluster))["db"]
    assert entry.kind == "orphan"
    await run(cluster, entry.restore_command)
    await assert_is_complete(cluster, "db", data)


async def test_orphans_of_a_local_pool_are_reported_and_adopted(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    spec = cluster.vm("db").spec
    assert not await listed(cluster)
    await orphan(cluster, "db", cluster.root / "fast")
    problem = await cluster.problem("orphaned_disks", "pool/fast")
    entries = await listed(cluster)
    assert entries["db"].restore_command in await cluster.run_advice(problem)
    assert entries.keys() == {"db", "db-data"} and entries["db"].size_bytes

    await run(cluster, entries["db"].restore_command)
    assert cluster.vm("db").spec == spec and not await listed(cluster)
    await assert_is_complete(cluster, "db", data)
    await cluster.until_cleared(problem)


async def test_orphans_are_deleted_unless_their_guest_runs(cluster: OperatedCluster) -> None:
    await cluster.add_vm("db")
    host = cluster["node1"]
    await orphan(cluster, "db", *(host.data_dir / name for name in ("vms", "volumes", "fake")))
    entries = (await cluster.client.unused_data(pool="default")).entries
    (root,) = (entry for entry in entries if entry.origin.startswith("root disk"))
    await host.backend.start(root.uuid)
    for command in (root.restore_command, root.delete_command):
        assert "shut that guest down" in await run(cluster, command, code=1)
    await host.backend.destroy(root.uuid)
    for entry in entries:
        await run(cluster, entry.delete_command)
    assert not list(host.data_dir.rglob("*.qcow2")) and not await host.backend.observe_all()
    assert f"unused/{root.id}" in await cluster.run("audit list")


async def test_copy_in_the_trash_becomes_a_second_vm(cluster: OperatedCluster) -> None:
    earlier, context = await cluster.add_vm("db"), cluster["node1"].context
    await cluster.run("vm stop db --force")
    vm, files = cluster.vm("db"), cluster.files("db")
    contents = [path.read_bytes() for path in files]
    data = guest_data.vm_files(context.disk_paths, vm.uuid, volumes=[files[1].stem])
    async with context.guest_ports().vm_locks.lock(vm.uuid):
        await context.gate.admit(data, Cause.OBSTRUCTING)
        for path, content in zip(files, contents, strict=True):
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
    later = write_texts(files, "later")

    await run(cluster, (await listed(cluster))["db"].restore_command)
    (copy,) = (each for each in cluster.state.vms.values() if each.uuid != vm.uuid)
    await cluster.run(f"vm start {copy.name}")
    assert (read_disks(cluster, copy.name), read_disks(cluster, "db")) == (earlier, later)
    assert copy.spec.memory_mib == 64 and copy.spec.nics[0].mac != vm.spec.nics[0].mac
    assert not await listed(cluster)


async def lose_disk(cluster: OperatedCluster, file: Path) -> None:
    file.unlink(missing_ok=True)
    await cluster.run("vm start db", code=None)
    await cluster.until(lambda: lost_disks(cluster.vm("db")))


@pytest.mark.parametrize("name", ["db", "db-data"])
@pytest.mark.parametrize("place", ["local pool", "data directory", "trash"])
async def test_local_copy_replaces_a_lost_disk(
    cluster: OperatedCluster, name: str, place: str
) -> None:
    await create_pool(cluster)
    is_pooled = place != "local pool"
    data = await (add_pooled_vm(cluster, "db") if is_pooled else cluster.add_vm("db"))
    await cluster.run("vm stop db --force")
    file = disk_files(cluster, "db")[name == "db-data"]
    layout = cluster["node1"].context.disk_paths.layout("" if is_pooled else "fast")
    uuid = file.parent.name if name == "db" else file.stem
    copy = layout.root_disk(uuid) if name == "db" else layout.volume(uuid)
    copy.parent.mkdir(exist_ok=True)
    shutil.copy(file, copy)
    await cluster.run("vm start db")
    write_texts([file], "newer than the copy")
    await cluster.run("vm backup create db")
    await cluster.run("vm stop db --force")
    if place == "trash":
        await cluster.run(f"unused delete {uuid} --node node1 --to-trash")
    await lose_disk(cluster, file)

    (entry,) = (await listed(cluster)).values()
    await cluster.run(f"unused adopt {entry.id} --node node1 --name {name} --dry-run")
    assert lost_disks(cluster.vm("db"))
    await cluster.run(f"unused adopt {entry.id} --node node1 --name {name}")
    await cluster.run("vm start db")
    await cluster.run("vm backup create db")
    assert (read_disks(cluster, "db"), len(cluster.state.vms)) == (data, 1)
    assert not await listed(cluster)


@pytest.mark.parametrize("names", [("db", "db-data"), ("db-data", "db")])
async def test_vm_gets_its_disks_back_from_the_trash(
    cluster: OperatedCluster, names: tuple[str, str]
) -> None:
    data, context = await cluster.add_vm("db"), cluster["node1"].context
    await cluster.run("vm stop db --force")
    vm, files = cluster.vm("db"), cluster.files("db")
    trashed = guest_data.vm_files(context.disk_paths, vm.uuid, volumes=[files[1].stem])
    async with context.guest_ports().vm_locks.lock(vm.uuid):
        await context.gate.admit(trashed, Cause.OBSTRUCTING)
    await lose_disk(cluster, files[0])
    entry = (await listed(cluster))["db"]
    for name in names:
        await cluster.run(f"unused adopt {entry.id} --node node1 --name {name}")
    await cluster.run("vm start db")
    assert read_disks(cluster, "db") == data


async def test_unsuitable_copy_does_not_replace_a_lost_disk(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await create_pool(cluster)
    await cluster.add_vm("db")
    await cluster.run("vm stop db --force")
    root, uuid = cluster.files("db")[0], cluster.vm("db").uuid
    for node in ("node1", "node2"):
        copy = cluster[node].context.disk_paths.layout("fast").root_disk(uuid)
        copy.parent.mkdir()
        shutil.copy(root, copy)
    await lose_disk(cluster, root)
    adopt = f"unused adopt {uuid} --name db --node"
    assert "db is on node node1" in await cluster.run(f"{adopt} node2", code=1)
    copy = cluster["node1"].context.disk_paths.layout("fast").root_disk(uuid)
    copy.write_bytes(copy.read_bytes().replace(cluster.vm("db").image_sha256.encode(), b"0" * 64))
    assert "has another image" in await cluster.run(f"{adopt} node1", code=1)


async def test_stale_root_disk_is_deleted_without_the_files_of_its_vm(
    cluster: OperatedCluster,
) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    uuid = cluster.vm("db").uuid
    stale = cluster["node1"].context.files.root_disk(uuid)
    shutil.copy(pool_layout(cluster).root_disk(uuid), stale)
    entry = (await listed(cluster))["db"]
    assert entry.paths == (str(stale),)
    await run(cluster, entry.delete_command)
    assert not stale.exists() and (stale.parent / "tpm.state").exists()
    await assert_is_complete(cluster, "db", data)


async def test_deleted_vms_and_old_disks_have_working_commands(cluster: OperatedCluster) -> None:
    await cluster.run("cluster retention --keep 1d")
    data = {name: await cluster.add_vm(name) for name in ("gone", "rebuilt")}
    await cluster.run("vm delete gone --force")
    await cluster.run("vm stop rebuilt --force")
    (cluster.root / "newer.img").write_bytes(b"y" * 65536)
    await cluster.client.upload_image(cluster.root / "newer.img", "tiny", "2")
    await cluster.run("vm rebuild rebuilt --image tiny:2")
    await cluster.until(lambda: any(disk.paths for disk in cluster.state.old_disks.values()))
    entries = await listed(cluster)
    assert {name: entry.kind for name, entry in entries.items()} == {
        "gone": "deleted_vm",
        "rebuilt": "old_disk",
    }
    assert "gone" not in await cluster.run("unused list --kind old_disk")
    for name, entry in entries.items():
        await run(cluster, entry.restore_command)
        await cluster.until(lambda name=name: read_text(cluster.files(name)[0]) == data[name][0])
    await cluster.run("vm delete gone --force")
    await cluster.until(lambda: all(disk.paths for disk in cluster.state.old_disks.values()))
    for entry in (await listed(cluster)).values():
        await run(cluster, entry.delete_command)
    assert not await listed(cluster)


async def lose_cluster_with_connected_vm(cluster: OperatedCluster) -> None:
    """Leave the VM db in the pool of a new cluster that lacks its network and security group."""
    await create_pool(cluster)
    await cluster.run("network create back --subnet 10.20.0.0/24")
    await cluster.run("security-group create web")
    await add_pooled_vm(cluster, "db", "--nic network=back --security-group web")
    await new_cluster(cluster)


async def test_vm_is_not_connected_without_its_network_and_group(cluster: OperatedCluster) -> None:
    await lose_cluster_with_connected_vm(cluster)
    line = "pool import fast --old-cluster-is-off"
    assert "network back" in await cluster.run(line, code=1)
    await cluster.run("network create back --subnet 10.20.0.0/24")
    assert "security group web" in await cluster.run(line, code=1)
    assert (await listed(cluster))["db"].kind == "other_cluster"
    await cluster.run(f"{line} --without-nics")
    assert not cluster.vm("db").spec.nics


async def test_replicas_and_migrating_disks_are_in_use(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db", "--node node1")
    await cluster.run("vm snapshot delete db before")
    await cluster.replicate("db")
    found = []
    await cluster.run("vm migrate db --to node2 --no-wait")
    while any(not each.ended or each.leftovers for each in cluster.state.operations.values()):
        for node in cluster.hosts:
            found += (await cluster.client.unused_data(node=node)).entries
    assert cluster.vm("db").node == "node2" and not found
    assert await cluster.run("unused list --quiet") == ""


def test_old_disk_without_a_root_disk_is_adopted_instead() -> None:
    def entry_for(path: str) -> UnusedData:
        state = records.state_with(records.vm(), records.old_disk(paths=(path,)))
        (entry,) = listing._old_disks(Mock(state=state, node="n2"))
        return entry

    assert "--old-disk old" in entry_for("/data/vms/old-old/root.qcow2").restore_command
    entry = entry_for("/data/volumes/old-old/data.qcow2")
    assert entry.restore_command == "blixard unused adopt old --node n2"
    assert entry.delete_command == "blixard unused delete old --node n2"


async def add_orphaned_volume(cluster: OperatedCluster) -> Path:
    """Create the VM db, and return a copy of its volume that has no record."""
    await cluster.add_vm("db")
    volume = cluster.files("db")[1]
    return Path(shutil.copy(volume, volume.with_stem(str(uuid4()))))


async def assert_is_refused(cluster: OperatedCluster, file: Path, reason: str) -> None:
    for action in ("adopt", "delete"):
        assert reason in await cluster.run(f"unused {action} {file.stem} --node node1", code=1)
    assert file.exists()


async def test_volume_that_a_program_has_open_is_refused(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = await add_orphaned_volume(cluster)
    monkeypatch.setattr(locks, "is_locked_locally", lambda path, offset: path == file)
    await assert_is_refused(cluster, file, "shut that guest down")


async def test_data_that_waits_for_a_decision_is_refused(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = await add_orphaned_volume(cluster)
    ref, reason = DataRef(DataKind.VM, "unknown"), "VM web needs pool lost"
    undecided = UndecidedData("node1", ref, UNVERSIONED, reason, volumes=(file.stem,))
    state = records.state_with(catch_up=CatchUpRecord(SharedRecords(), undecided=(undecided,)))
    find_reason = partial(selection.undecided_reason, state)
    monkeypatch.setattr(selection, "undecided_reason", lambda _, *rest: find_reason(*rest))
    (entry,) = (await listed(cluster)).values()
    assert (entry.restore_command, entry.delete_command, entry.note) == ("", "", reason)
    await assert_is_refused(cluster, file, reason)


async def test_data_that_gets_a_record_after_the_listing_is_refused(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, context = await add_orphaned_volume(cluster), cluster["node1"].context
    outdated = await Finder(context.gate, context.guest_ports().strays.find_orphans).find()
    await cluster.run(f"unused adopt {file.stem} --node node1")
    monkeypatch.setattr(Finder, "find", AsyncMock(return_value=outdated))
    await assert_is_refused(cluster, file, "a record has just claimed")


async def test_uuid_of_several_entries_is_refused(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    file, volumes = await add_orphaned_volume(cluster), pool_layout(cluster).volumes
    volumes.mkdir(exist_ok=True)
    shutil.copy(file, volumes)
    await assert_is_refused(cluster, file, "several entries")


async def test_volumes_that_a_restore_may_need_are_not_listed(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = await add_orphaned_volume(cluster)
    with monkeypatch.context() as patch:
        patch.setattr("blixard.reconcile.unused.finder.is_restoring", lambda state: True)
        await assert_is_refused(cluster, file, "omitted while a restore")
    assert await listed(cluster)
    (staging := cluster["node1"].context.files.vms / "staging").mkdir()
    (staging / file.name).touch()
    assert not await listed(cluster)


async def test_import_refuses_a_snapshot_name_that_is_a_path(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db")
    file = pool_layout(cluster).description(DataRef(DataKind.VM, cluster.vm("db").uuid).name)
    await new_cluster(cluster)
    file.write_bytes(file.read_bytes().replace(b'"before"', b'"../before"'))
    output = await cluster.run("pool import fast --old-cluster-is-off", code=None)
    assert "'../before' must be" in output and not cluster.state.vms


async def test_import_does_not_use_the_group_of_another_tenant(cluster: OperatedCluster) -> None:
    await lose_cluster_with_connected_vm(cluster)
    await cluster.run("network create back --subnet 10.20.0.0/24")
    await cluster.run("security-group create web --tenant red")
    output = await cluster.run("pool import fast --old-cluster-is-off", code=1)
    assert "security group web does not exist: create it first" in output


async def test_protected_vm_of_another_cluster_needs_two_confirmations(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db", "--deletion-protection")
    disk, cluster_id = disk_files(cluster, "db")[0], cluster.state.cluster_id
    await new_cluster(cluster)
    entry = (await listed(cluster))["db"]
    assert entry.is_protected
    assert "may still use" in await run(cluster, entry.delete_command, code=1)
    command = f"{entry.delete_command} --old-cluster-is-off"
    assert "protected against deletion" in await run(cluster, command, code=1)
    assert disk.exists()

    arguments = {"entry_id": entry.id, "node": "", "to_trash": False}
    await unused._describe_loss(Mock(client=cluster.client), arguments)
    assert f"VM db from node node1 of cluster {cluster_id}" in arguments["question"]
    await run(cluster, f"{command} --ignore-protection")
    assert not disk.exists()


async def test_import_plan_checks_the_path_of_the_base_image(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db")
    disk, images = disk_files(cluster, "db")[0], cluster["node1"].context.images.root
    await new_cluster(cluster)
    move_base_image(disk, images, Path("/srv/blixard/images"))
    for option in ("--dry-run", "--old-cluster-is-off"):
        assert "image in /srv/blixard/images" in await cluster.run(
            f"pool import fast {option}", code=None
        )
    assert disk.exists() and not cluster.state.vms


def move_base_image(disk: Path, images: Path, other: Path) -> None:
    disk.write_bytes(disk.read_bytes().replace(bytes(images), bytes(other)))


async def test_deleted_vm_and_its_old_disk_are_adopted(cluster: OperatedCluster) -> None:
    await cluster.run("cluster retention --keep 1d")
    data = await cluster.add_vm("db", "--tenant red --image tiny:1")
    await cluster.run("vm stop db --force")
    (cluster.root / "newer.img").write_bytes(b"y" * 65536)
    await cluster.run(
        f"image import {cluster.root}/newer.img --name newer --version 1 --tenant red"
    )
    await cluster.run("vm rebuild db --image newer:1")
    await cluster.until(lambda: any(disk.paths for disk in cluster.state.old_disks.values()))
    (key,), uuid = cluster.state.old_disks, cluster.vm("db").uuid
    await cluster.run("vm delete db --force")

    await cluster.run(f"unused adopt {key} --name former")
    await cluster.run("vm start former")
    assert (cluster.vm("former").owner, cluster.read("former")) == ("red", data[:1])
    await cluster.run(f"unused adopt {uuid} --name back")
    assert cluster.vm("back").uuid == uuid
    await cluster.until(lambda: not cluster.state.old_disks)
    assert not await listed(cluster)


async def test_orphan_waits_in_the_trash_with_its_description(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    await orphan(cluster, "db", cluster.root / "fast")
    await run(cluster, f"{(await listed(cluster))['db'].delete_command} --to-trash")
    entry = (await listed(cluster))["db"]
    assert entry.kind == "trash" and entry.expires_at_ms
    await run(cluster, f"{entry.restore_command} --tenant red --vcpus 2")
    vm = cluster.vm("db")
    assert (vm.owner, vm.spec.vcpus, vm.spec.memory_mib) == ("red", 2, 96)
    assert cluster.state.volumes["db-data"].owner == "red" and read_disks(cluster, "db") == data


async def test_leftover_domain_without_a_disk_is_deleted(cluster: OperatedCluster) -> None:
    await cluster.add_vm("db")
    host, uuid = cluster["node1"], cluster.vm("db").uuid
    await orphan(cluster, "db", host.data_dir / "fake")
    (entry,) = (await listed(cluster)).values()
    assert (entry.uuid, entry.is_adoptable) == (uuid, False)
    await run(cluster, entry.delete_command)
    assert not await host.backend.observe_all() and not await listed(cluster)


async def add_pool_on_two_hosts(cluster: OperatedCluster) -> tuple[Path, Path, list[str]]:
    """Return the pool's directories of node1 and node2, and the data of node2's VM db."""
    await cluster.add_hosts("node2", "node3")
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db", "--node node2")
    await cluster.run("vm stop db --force")
    pool = cluster.state.pools["fast"]
    return root_of(pool, "node1"), root_of(pool, "node2"), data


async def test_drive_that_another_member_misses_is_not_accepted(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hosts share one file system, so node2 is only told that its drive is gone."""
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)
    own, other, _ = await add_pool_on_two_hosts(cluster)
    assert not await listed(cluster)
    measure = pools.measure

    def without_drive(root: Path, node: str, token: str, *, shared: bool) -> tuple[int, int]:
        return measure(
            root.with_name("gone") if root == other else root, node, token, shared=shared
        )

    monkeypatch.setattr(pools, "measure", without_drive)
    await cluster.until(lambda: cluster.state.pools["fast"].reports["node2"].problem)
    shutil.rmtree(own)
    await cluster.until(lambda: cluster.state.pools["fast"].reports["node1"].problem)
    for command in ("status", "pool accept-empty fast --node node1", "unused list --node node1"):
        assert "has the drive of node2: move" in await cluster.run(command, code=None)
    assert not own.exists()


async def test_vm_is_saved_from_the_drive_of_a_dead_host(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)
    own, _, data = await add_pool_on_two_hosts(cluster)
    images = (cluster[node].context.images.root for node in ("node2", "node1"))
    move_base_image(disk_files(cluster, "db")[0], *images)
    await cluster["node2"].stop()
    await cluster.until(lambda: unreachable_reason(cluster.state, "node2"))
    shutil.rmtree(own)
    assert "has the drive of node2" in (await cluster.problem("pool_empty", "pool/fast")).detail
    await cluster.run("pool accept-empty fast --node node1")

    entry = (await listed(cluster))["db"]
    assert (entry.kind, entry.delete_command) == ("other_node", "")
    assert "still expects" in await cluster.run(f"unused delete {entry.id} --node node1", code=1)
    assert "--host-is-off" in await run(cluster, entry.restore_command, code=1)
    await run(cluster, f"{entry.restore_command} --host-is-off --name saved")
    await cluster.run("vm start saved")
    assert read_disks(cluster, "saved") == data


async def test_lost_disk_on_a_drive_in_another_host_is_reported(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)
    monkeypatch.setattr("blixard.reconcile.host.stray_loop.POOL_SECONDS", 0.1)
    _, other, _ = await add_pool_on_two_hosts(cluster)
    (moved := cluster.root / "moved").mkdir()
    await cluster["node2"].stop()
    other.rename(moved / other.name)
    await cluster.bring_back("node2")
    await cluster.until(lambda: cluster.state.pools["fast"].reports["node2"].is_empty)
    await cluster.run("pool accept-empty fast --node node2")
    await cluster.run(f"pool create rescue --path {moved} --plain-directory --node node1")

    entry = (await listed(cluster))["db"]
    assert (entry.kind, entry.delete_command) == ("other_node", "") and "only copy" in entry.note

    async def is_advised() -> bool:
        return "unused list --node node1" in (await cluster.problem("vm_disk_lost", "vm/db")).remedy

    await until(is_advised)
