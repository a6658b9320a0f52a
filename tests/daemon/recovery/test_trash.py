"""A cleanup moves data without a record to the trash, from which the data returns or expires."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path
from uuid import uuid4

import pytest

from blixard.model.errors import BlixardError
from blixard.model.trash import TrashEntry
from blixard.reconcile.deletion import guest_data, upkeep
from blixard.reconcile.deletion.rules import Cause
from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.stray_data import only_entry, stray_replica, surviving

TRASH = "blixard.reconcile.deletion.trash"


def no_space(*arguments: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


async def trashed_image(cluster: OperatedCluster) -> TrashEntry:
    async with surviving(cluster["node1"], "images"):
        await cluster.run("image delete tiny:1")
        assert not await cluster["node1"].context.images.list() and not await cluster.client.trash()
    await cluster["node1"].start()
    return await only_entry(cluster)


async def test_replica_returns_and_then_stays(cluster: OperatedCluster) -> None:
    replica = await stray_replica(cluster)
    host = cluster["node2"]
    await cluster.bring_back("node2")
    entry = await only_entry(cluster, "node2")
    description = host.context.files.description(f"replica-{entry.key}")
    await cluster.until(lambda: not replica.exists() and not description.exists())
    assert entry.state == "trashed" and entry.id in await cluster.run("trash list")
    assert entry.id in await cluster.run("tenant show default")
    assert entry.id not in await cluster.run("tenant show other")

    await host.restart()
    await cluster.run(f"trash restore {entry.id}")
    await host.restart()
    await upkeep.check_entries(host.context.gate, 2 * entry.expires_at_ms)
    assert (await only_entry(cluster, "node2")).state == "restored"
    assert sorted(map(read_text, replica.glob("disk-*"))) == cluster.read("db")
    assert description.exists()

    # A purge must not remove the replica once a record names it again.
    await cluster.replicate("db")
    assert (await cluster.try_run(f"trash purge {entry.id}"))[0]
    await upkeep.check_entries(host.context.gate, 0)
    assert replica.exists() and not await cluster.client.trash(node="node2")


async def test_restored_disk_of_a_record_cannot_be_purged(cluster: OperatedCluster) -> None:
    data, context = await cluster.add_vm("db"), cluster["node1"].context
    await cluster.run("vm stop db --force")
    path = cluster.files("db")[1]
    await context.gate.admit(
        guest_data.volume_copies(context.disk_paths, path.stem, [path]), Cause.UNRECORDED
    )
    entry = await only_entry(cluster)
    await cluster.client.restore_from_trash(entry.id)
    with pytest.raises(BlixardError, match="may be needed by a VM"):
        await cluster.client.purge_trash(entry.id)
    assert cluster.read("db") == data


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

    await cluster.run(f"trash purge {(await only_entry(cluster)).id}")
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
    assert not path.exists() and not await cluster.client.trash()


async def test_changes_are_audited_and_dry_runs_change_nothing(cluster: OperatedCluster) -> None:
    entry, client = await trashed_image(cluster), cluster.client
    for change in (client.restore_from_trash, client.add_to_trash):
        replies = [await change(entry.id, dry_run=dry_run) for dry_run in (True, False, False)]
        assert [reply.changed for reply in replies] == [True, True, False]
    assert (await client.purge_trash(entry.id, dry_run=True)).entry
    assert not (await client.purge_trash(entry.id)).entry
    audit = await cluster.run("audit list")
    assert audit.count(f"trash/{entry.id}") == 4, audit


async def test_interrupted_purge_and_restore_are_completed(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    entry, host, client = await trashed_image(cluster), cluster["node1"], cluster.client
    with monkeypatch.context() as patch, pytest.raises(BlixardError, match="No space"):
        patch.setattr(f"{TRASH}._rename", no_space)
        await client.restore_from_trash(entry.id)
    await host.restart()
    await upkeep.check_entries(host.context.gate, entry.expires_at_ms)
    assert await host.context.images.list()

    await client.add_to_trash(entry.id)
    with monkeypatch.context() as patch, pytest.raises(BlixardError, match="No space"):
        patch.setattr(f"{TRASH}._remove_path", no_space)
        await client.purge_trash(entry.id)
    await host.restart()
    assert "is being purged" in await cluster.run(f"trash restore {entry.id}", code=1)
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
    assert not list(cluster.root.rglob("*.qcow2")) and not await cluster.client.trash()


async def test_replica_without_an_index_keeps_its_disks(cluster: OperatedCluster) -> None:
    replica = await stray_replica(cluster, is_described=False)
    (replica / "index").unlink()
    disks = sorted(replica.glob("*.qcow2"))
    await cluster.bring_back("node2")
    assert (await only_entry(cluster, "node2")).state == "refused"
    assert disks and all(disk.exists() for disk in disks)
