"""A local pool holds the base images, snapshot metadata and firmware state of its VMs."""

from __future__ import annotations

import shutil

import pytest

from tests.support.clusters.operated import IMAGE_CONTENT, Host, OperatedCluster
from tests.support.storage.local_pool import (
    add_pooled_vm,
    assert_is_complete,
    create_pool,
    pool_layout,
)

COPIES = "blixard.reconcile.vm.image_copies"


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{COPIES}.INTERVAL_SECONDS", 0.1)
    monkeypatch.setattr(f"{COPIES}.RECHECK_SECONDS", 0.1)
    monkeypatch.setattr("blixard.reconcile.descriptions.loop.RETRY_SECONDS", 0.1)
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)


async def erase_guest_files(host: Host) -> None:
    """Boot the host with its log and keys, but without images, domains and the VMs' files."""
    await host.power_off()
    for name in ("vms", "images", "fake", "descriptions"):
        shutil.rmtree(host.data_dir / name)
    await host.start()


async def test_vm_starts_from_the_pool_alone(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    await erase_guest_files(cluster["node1"])
    await assert_is_complete(cluster, "db", data)
    assert cluster.state.images["tiny:1"].sources == ("node1",)


async def test_copies_are_added_for_the_vms_of_an_earlier_version(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    data = await add_pooled_vm(cluster, "db")
    layout, vm = pool_layout(cluster), cluster.vm("db")
    await cluster["node1"].stop()
    copies = [layout.image(vm.image_sha256), *layout.vm(vm.uuid).directory.glob("*.state")]
    assert len(copies) == 3
    for path in copies:
        path.unlink()
    await cluster["node1"].start()
    await cluster.until(lambda: all(path.exists() for path in copies))
    await erase_guest_files(cluster["node1"])
    await assert_is_complete(cluster, "db", data)


async def test_damaged_copy_of_an_image_is_not_used(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db")
    sha256 = cluster.vm("db").image_sha256
    pool_layout(cluster).image(sha256).write_bytes(b"y" + IMAGE_CONTENT[1:])
    await erase_guest_files(cluster["node1"])
    await cluster.until(lambda: "is damaged" in cluster.vm("db").report.message)
    assert not await cluster["node1"].context.images.list()


async def test_image_leaves_the_pool_with_its_last_disk(cluster: OperatedCluster) -> None:
    await create_pool(cluster)
    await add_pooled_vm(cluster, "db")
    copy = pool_layout(cluster).image(cluster.vm("db").image_sha256)
    assert copy.read_bytes() == IMAGE_CONTENT and copy.stat().st_mode & 0o077 == 0
    await cluster.run("vm delete db --force")
    await cluster.until(lambda: not copy.exists())
