"""The deletion gate keeps data that is in use, newer or unknown, and its remedies work."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.stray_data import (
    make_newer,
    only_entry,
    stray_replica,
    surviving,
    trash_of,
)


async def test_running_guest_of_an_expired_vm_is_undeleted(cluster: OperatedCluster) -> None:
    data, host = await cluster.add_vm("db"), cluster["node1"]
    uuid = cluster.vm("db").uuid
    await cluster.client.set_vm_retention(60)
    async with surviving(host, "fake"):
        await cluster.run("vm delete db --force")
    await host.start()
    entry = await only_entry(cluster)
    assert entry.refusal == "in_use" and uuid in host.guest_devices()
    assert "is in use" in await cluster.run(f"unused delete {entry.id}", code=1)
    await cluster.follow("deletion_refused", f"trash/{entry.id}", "vm undelete db")
    assert cluster.read("db") == data


async def test_expired_vm_with_a_stopped_domain_stays(cluster: OperatedCluster) -> None:
    data, host = await cluster.add_vm("db"), cluster["node1"]
    files = cluster.files("db")
    await cluster.run("vm stop db --force")
    await cluster.client.set_vm_retention(60)
    async with surviving(host, "fake"):
        await cluster.run("vm delete db")
    await host.start()
    assert (await only_entry(cluster)).refusal == "in_use"
    assert list(map(read_text, files)) == data


@pytest.mark.parametrize("refusal", ["newer", "unknown"])
async def test_replica_without_a_record_stays(cluster: OperatedCluster, refusal: str) -> None:
    replica = await stray_replica(cluster, is_described=refusal == "newer")
    if refusal == "newer":
        make_newer(cluster["node2"].data_dir, "replica")
    await cluster.bring_back("node2")
    entry = await only_entry(cluster, "node2")
    assert (entry.refusal, entry.name, entry.paths) == (refusal, "db", (str(replica),))
    await cluster.follow("deletion_refused", f"trash/{entry.id}", "unused delete")
    (trashed,) = (await only_entry(cluster, "node2")).paths
    assert Path(trashed, "index").exists() and not replica.exists()


async def test_refusal_is_not_listed_once_its_records_have_changed(
    cluster: OperatedCluster,
) -> None:
    replica = await stray_replica(cluster, is_described=False)
    await cluster.bring_back("node2")
    await only_entry(cluster, "node2")
    shutil.rmtree(replica)  # Otherwise the next cleanup would replace the entry.
    await cluster.client.set_vm_retention(3600)
    await cluster.run("vm delete db --force")
    await cluster.until(lambda: cluster["node2"].context.state.deleted_vms)
    assert not trash_of(cluster, "node2")
    assert cluster["node2"].context.gate.trash.entries


async def test_newer_replica_is_not_overwritten(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("db")
    await cluster.replicate("db")
    index = cluster["node2"].context.files.replicas / cluster.vm("db").uuid / "index"
    await cluster["node2"].stop()
    make_newer(cluster["node2"].data_dir, "replica")
    before = index.read_bytes()
    await cluster.bring_back("node2")
    await cluster.run("vm update db --copy-every 10s")
    entry = await only_entry(cluster, "node2")
    assert index.read_bytes() == before
    await cluster.follow("deletion_refused", f"trash/{entry.id}", "unused delete")
    await cluster.until(index.exists)


@pytest.mark.parametrize("refusal", ["newer", "unknown"])
async def test_migration_spares_the_disks_on_its_target(
    cluster: OperatedCluster, refusal: str
) -> None:
    await cluster.add_hosts("node2")
    data, target = await cluster.add_vm("db", node="node2"), cluster["node2"]
    files = cluster.files("db")
    await cluster.run("vm stop db --force")
    async with surviving(target, "vms", "volumes", "fake", "descriptions"):
        await cluster.run("vm migrate db --to node1")
        # A migration has no leftovers before its end, which node2 may not have applied yet.
        await cluster.until(
            lambda: all(
                o.ended and not o.leftovers for o in target.context.state.operations.values()
            )
        )
    if refusal == "newer":
        make_newer(target.data_dir, "vm")
    else:
        shutil.rmtree(target.data_dir / "descriptions")
    await cluster.bring_back("node2")
    current = cluster.write("db", "second")

    assert "keeps the data of VM db" in await cluster.run("vm migrate db --to node2", code=1)
    await cluster.until(lambda: not any(o.leftovers for o in cluster.state.operations.values()))
    entry = await only_entry(cluster, "node2")
    assert entry.refusal == refusal and list(map(read_text, files)) == data

    await cluster.follow("deletion_refused", f"trash/{entry.id}", "unused delete")
    await cluster.run("vm migrate db --to node2")
    directory, volume = (await only_entry(cluster, "node2")).paths
    assert [read_text(f"{directory}/root.qcow2"), read_text(volume)] == data
    await cluster.run(f"unused delete {entry.id}")
    assert cluster.read("db") == current


@pytest.mark.parametrize(
    "command",
    [
        "vm delete db --force",
        "vm snapshot revert db pre",
        "vm snapshot delete db pre",
    ],
)
async def test_record_does_not_destroy_newer_data(cluster: OperatedCluster, command: str) -> None:
    await cluster.add_vm("db")
    await cluster.run("vm snapshot create db pre")
    data, host, uuid = cluster.write("db", "second"), cluster["node1"], cluster.vm("db").uuid
    await host.stop()
    make_newer(host.data_dir, "vm")
    await host.start()
    await cluster.run(f"{command} --no-wait")
    entry = await only_entry(cluster)
    assert entry.refusal == "newer"
    await cluster.run(f"unused delete {entry.id} --node node1 --to-trash", code=1)
    assert cluster.read("db") == data and uuid in host.guest_devices()
    assert await host.backend.snapshots(uuid)


async def test_deletion_of_a_newer_shared_volume_continues(cluster: OperatedCluster) -> None:
    await cluster.add_shared_pool()
    await cluster.run("volume create data --size 1MiB --pool shared")
    store = cluster["node1"].context.guest_ports().descriptions.store
    (found,) = await store.scan("shared")
    await store.write(found.ref, replace(found.description, cluster_id="another"))
    await cluster.run("volume delete data --no-wait")
    entry = await only_entry(cluster)
    await cluster.follow("deletion_refused", f"trash/{entry.id}", "unused delete")
    await cluster.until(lambda: not cluster.state.volumes)
    assert Path(*(await only_entry(cluster)).paths).exists()


async def test_base_image_that_no_record_names_is_imported(cluster: OperatedCluster) -> None:
    await cluster.add_vm("db")
    host, source = cluster["node1"], cluster.root / "other.img"
    source.write_bytes(b"y" * 65536)
    await cluster.run(f"image import {source} --name other --version 1")
    sha256 = cluster.state.images["other:1"].sha256
    host.context.files.vm(cluster.vm("db").uuid).base_note.write_text(sha256)
    await cluster.run("image delete other:1")
    await host.restart()
    entry = await only_entry(cluster)
    await cluster.follow("deletion_refused", f"trash/{entry.id}", "image import")
    assert cluster.state.image_by_content(sha256)
