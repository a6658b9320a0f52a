"""A cleanup moves data without a record to the trash, from which the data returns or expires."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path
from unittest.mock import AsyncMock
from uuid import uuid4

import pytest

from blixard.hypervisor.disks.staging import Staging
from blixard.model.errors import BlixardError
from blixard.model.trash import TrashEntry
from blixard.reconcile.deletion import guest_data, upkeep
from blixard.reconcile.deletion.rules import Cause
from blixard.replication.store import ReplicaStore
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.stray_data import only_entry, stray_replica, surviving, trash_of

TRASH = "blixard.reconcile.deletion.trash"


def no_space(*arguments: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


async def trashed_image(cluster: OperatedCluster) -> TrashEntry:
    async with surviving(cluster["node1"], "images"):
        await cluster.run("image delete tiny:1")
        assert not await cluster["node1"].context.images.list() and not trash_of(cluster)
    await cluster["node1"].start()
    return await only_entry(cluster)


async def restore_as_0_19(cluster: OperatedCluster, entry: TrashEntry) -> None:
    """Put the data back at its former paths, which version 0.19.0 could do."""
    trash = cluster[entry.node].context.gate.trash
    await trash.restore(trash.entries[entry.id])


async def trashed_replica(cluster: OperatedCluster) -> tuple[Path, TrashEntry]:
    replica = await stray_replica(cluster)
    await cluster.bring_back("node2")
    entry = await only_entry(cluster, "node2")
    description = cluster["node2"].context.files.description(f"replica-{entry.key}")
    await cluster.until(lambda: not replica.exists() and not description.exists())
    return replica, entry


@pytest.mark.parametrize("is_restored", [False, True])
async def test_replica_becomes_a_vm_with_its_last_changes(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, is_restored: bool
) -> None:
    monkeypatch.setattr(ReplicaStore, "scrub", AsyncMock(return_value=0))  # A scrub would merge.
    replica, entry = await trashed_replica(cluster)
    assert any(Path(*entry.paths).glob("delta-*"))
    assert entry.state == "trashed" and entry.id in await cluster.run("unused list")
    assert entry.id in await cluster.run("tenant show default")
    assert entry.id not in await cluster.run("tenant show other")
    if is_restored:
        await restore_as_0_19(cluster, entry)
    await cluster["node2"].restart()
    data = cluster.read("db")
    later = cluster.write("db", "third")

    await cluster.run(f"unused adopt {entry.id} --node node2 --name saved")
    await cluster.run("vm start saved")
    assert (cluster.read("saved"), cluster.read("db")) == (data, later)
    assert cluster.vm("saved").spec.memory_mib == cluster.vm("db").spec.memory_mib
    assert not any(replica.parent.iterdir()) and await cluster.run("unused list --quiet") == ""


async def test_restored_replica_stays_and_is_not_deleted_once_recorded(
    cluster: OperatedCluster,
) -> None:
    replica, entry = await trashed_replica(cluster)
    host = cluster["node2"]
    await restore_as_0_19(cluster, entry)
    await host.restart()
    await upkeep.check_entries(host.context.gate, 2 * entry.expires_at_ms)
    assert (await only_entry(cluster, "node2")).state == "restored"

    await cluster.replicate("db")
    for verb in ("adopt", "delete"):
        assert (await cluster.try_run(f"unused {verb} {entry.id} --node node2"))[0]
    await upkeep.check_entries(host.context.gate, 0)
    assert replica.exists() and not trash_of(cluster, "node2")


async def test_restored_disk_of_a_record_is_refused(cluster: OperatedCluster) -> None:
    data, context = await cluster.add_vm("db"), cluster["node1"].context
    await cluster.run("vm stop db --force")
    path = cluster.files("db")[1]
    await context.gate.admit(
        guest_data.volume_copies(context.disk_paths, path.stem, [path]), Cause.UNRECORDED
    )
    entry = await only_entry(cluster)
    await restore_as_0_19(cluster, entry)
    for change in (cluster.client.adopt_unused_data, cluster.client.delete_unused_data):
        with pytest.raises(BlixardError, match="may be needed by a VM"):
            await change(entry.id)
    assert cluster.read("db") == data


async def test_image_is_adopted(cluster: OperatedCluster) -> None:
    entry = await trashed_image(cluster)
    assert "would be" in await cluster.run(f"unused adopt {entry.id} --dry-run")
    assert not cluster.state.images
    assert "image base:2 is adopted" in await cluster.run(f"unused adopt {entry.id} --name base:2")
    assert cluster.state.images["base:2"].sha256 == entry.key
    await cluster.run("vm create db --image base:2 --memory 64MiB --disk 16MiB")
    assert not trash_of(cluster) and not Path(*entry.paths).exists()


async def test_staged_restore_becomes_a_vm_with_the_given_settings(
    cluster: OperatedCluster,
) -> None:
    data, context = await cluster.add_vm("db"), cluster["node1"].context
    staging, (root, volume) = Staging(context.files.vms, "1a"), cluster.files("db")
    staging.create()
    shutil.copy(root, staging.files.disk)
    shutil.copy(volume, staging.add_volume(str(uuid4())))
    staging.files.tpm_state.write_bytes(b"keys")
    staging.finish()
    staged = guest_data.staged_restore(context.disk_paths, "1a", staging.paths())
    await context.gate.admit(staged, Cause.UNRECORDED)
    entry = await only_entry(cluster)
    await cluster.run(f"unused adopt {entry.id} --name found --memory 96MiB --tpm")
    vm = cluster.vm("found")
    assert (vm.spec.memory_mib, cluster.read("found")) == (96, data)
    assert context.files.vm(vm.uuid).tpm_state.read_bytes() == b"keys"
    assert not list(context.files.vms.glob("trash-*")) and not trash_of(cluster)


async def test_base_image_stays_until_its_trashed_disk_is_purged(cluster: OperatedCluster) -> None:
    """The disk is in a pool, where the node's search for the users of an image does not look."""
    await cluster.add_shared_pool()
    host, uuid, sha256 = cluster["node1"], str(uuid4()), cluster.state.images["tiny:1"].sha256
    pool = host.context.disk_paths.disk_layout("shared")
    files, image = pool.vm(uuid), host.context.images.path(sha256)
    files.directory.mkdir(parents=True)
    files.disk.write_text("overlay")
    files.base_note.write_text(sha256)
    data = guest_data.vm_files(host.context.disk_paths, uuid, [pool])
    await host.context.gate.admit(data, Cause.FORGOTTEN)
    await host.restart()
    await cluster.run("image delete tiny:1")
    assert image.exists()

    await cluster.run(f"unused delete {(await only_entry(cluster)).id}")
    await host.restart()
    await cluster.until(lambda: not image.exists())


async def test_entry_expires_but_not_during_a_pause(cluster: OperatedCluster) -> None:
    entry = await trashed_image(cluster)
    gate, path = cluster["node1"].context.gate, Path(*entry.paths)
    await upkeep.check_entries(gate, entry.expires_at_ms - 1)
    await cluster.client.set_restore_pause(paused=True)
    await upkeep.check_entries(gate, entry.expires_at_ms)
    assert path.exists()
    await cluster.run("cluster recovery resume")
    await upkeep.check_entries(gate, entry.expires_at_ms)
    assert not path.exists() and not trash_of(cluster)


async def test_changes_are_audited_and_dry_runs_change_nothing(cluster: OperatedCluster) -> None:
    entry, delete = await trashed_image(cluster), cluster.client.delete_unused_data
    await restore_as_0_19(cluster, entry)
    for dry_run, state in ((True, "restored"), (False, "trashed"), (False, "trashed")):
        await delete(entry.id, to_trash=True, dry_run=dry_run)
        assert (await only_entry(cluster)).state == state
    await delete(entry.id, dry_run=True)
    assert Path(*entry.paths).exists()
    await delete(entry.id)
    assert not Path(*entry.paths).exists()
    audit = await cluster.run("audit list --method DeleteUnusedData")
    assert f"trash/{entry.id}" in audit and f"unused/{entry.id}" in audit
    assert f"trash/{entry.id}" in await cluster.run("audit list --method AddToTrash")


async def test_interrupted_purge_and_restore_are_completed(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    entry, host, client = await trashed_image(cluster), cluster["node1"], cluster.client
    with monkeypatch.context() as patch, pytest.raises(BlixardError, match="No space"):
        patch.setattr(f"{TRASH}._rename", no_space)
        await restore_as_0_19(cluster, entry)
    await host.restart()
    await upkeep.check_entries(host.context.gate, entry.expires_at_ms)
    assert await host.context.images.list()

    await client.delete_unused_data(entry.id, to_trash=True)
    with monkeypatch.context() as patch, pytest.raises(BlixardError, match="No space"):
        patch.setattr(f"{TRASH}._remove_path", no_space)
        await client.delete_unused_data(entry.id)
    await host.restart()
    assert "has been removed" in await cluster.run(f"unused adopt {entry.id}", code=1)
    await upkeep.check_entries(host.context.gate, 0)
    assert not Path(*entry.paths).exists()


async def test_explicit_deletions_need_no_description_and_no_space(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_shared_pool()
    await cluster.add_vm("local")
    await cluster.add_vm("pooled", "--pool shared")
    for directory in list(cluster.root.rglob("descriptions")):
        shutil.rmtree(directory)
    monkeypatch.setattr("blixard.hypervisor.host.description_files.write_private", no_space)
    monkeypatch.setattr("blixard.reconcile.deletion.entries.write_private", no_space)
    await cluster.run("vm delete local pooled --force")
    await cluster.run("volume delete local-data")
    await cluster.run("volume delete pooled-data")
    assert not list(cluster.root.rglob("*.qcow2")) and not trash_of(cluster)


async def test_replica_without_an_index_is_kept_and_adopted(cluster: OperatedCluster) -> None:
    replica = await stray_replica(cluster, is_described=False)
    (replica / "index").unlink()
    disks = sorted(replica.glob("*.qcow2"))
    await cluster.bring_back("node2")
    assert (await only_entry(cluster, "node2")).state == "refused"
    assert disks and all(disk.exists() for disk in disks)
    await cluster.run(f"unused adopt {(await only_entry(cluster, 'node2')).id} --name saved")
    assert len(cluster.read("saved")) == len(disks) and not replica.exists()
