"""What only the RBD driver does: sharing base images, and leaving other images alone."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.backups.store_io.attached_disk import AttachedDisk
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.contract.checkpoints import LentConnection
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.storage.rbd import RbdDriver
from blixard.hypervisor.storage.rbd_images import RbdImage
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import guest_directory
from tests.hypervisor.rbd_disks import RbdPool, own_rbd_pool

pytestmark = pytest.mark.long

SHA256, MIB = "ab" * 32, 1 << 20


@pytest.fixture
def image() -> Iterator[Path]:
    root = guest_directory()
    (root / SHA256).write_bytes(b"\xee" * (MIB + 100))
    yield root / SHA256
    shutil.rmtree(root)


def driver_for(pool: RbdPool) -> RbdDriver:
    driver = RbdDriver()
    driver.use_pools(pool.find_connection)
    return driver


def overlay_in(pool: RbdPool, image: Path) -> Overlay:
    path = str(pool.layout.root_disk(str(uuid.uuid4())))
    return Overlay(path=path, base_path=str(image), base_format="raw", size_bytes=2 * MIB)


async def test_nodes_share_one_base_image_until_its_last_clone_is_gone(
    pool: RbdPool, image: Path
) -> None:
    overlays, driver = [overlay_in(pool, image) for _ in range(3)], driver_for(pool)
    await asyncio.gather(*(driver_for(pool).create_root_disk(overlay) for overlay in overlays))
    assert [name for name in pool.images() if not name.startswith("vm-")] == [f"base-{SHA256}"]

    for overlay in overlays:
        assert pool.read(overlay.path) == image.read_bytes().ljust(2 * MIB, b"\0")
        await driver.remove_unused_bases(overlay.path, ())
        await driver.remove_root_disk(overlay.path)
    await driver.remove_unused_bases(overlays[0].path, {SHA256})
    assert pool.images() == [f"base-{SHA256}"]

    interrupted_upload = driver.image(overlays[0].path).sibling("base", f"{SHA256}.0123abcd")
    await interrupted_upload.create(MIB)
    await driver.remove_unused_bases(overlays[0].path, ())
    assert pool.images() == []


async def test_the_loser_of_a_concurrent_upload_removes_its_copy(
    pool: RbdPool, image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ceph reports success to the loser of a close race, which a test cannot force."""

    async def lose_the_race(draft: RbdImage, target: RbdImage) -> bool:
        monkeypatch.undo()
        await driver_for(pool).create_root_disk(overlay_in(pool, image))
        return not await draft.rename(target)

    monkeypatch.setattr(RbdImage, "rename", lose_the_race)
    overlay = overlay_in(pool, image)
    await driver_for(pool).create_root_disk(overlay)

    assert [name for name in pool.images() if not name.startswith("vm-")] == [f"base-{SHA256}"]
    assert pool.read(overlay.path) == image.read_bytes().ljust(2 * MIB, b"\0")


async def test_lent_connections_write_and_read_a_clone(pool: RbdPool, image: Path) -> None:
    def attach(lent: LentConnection) -> AttachedDisk:
        sock = socket.socket(fileno=os.dup(lent.descriptor.fileno()))
        return AttachedDisk(sock, lent.compared_bytes)

    overlay, driver, block = overlay_in(pool, image), driver_for(pool), b"new!" * (16 << 10)
    async with driver.open_writer(overlay.path, 2 * MIB, overlay) as writer:
        with writer.lend() as lent:
            assert lent.compared_bytes > MIB
            attach(lent).write_blocks([(0, block)])
    async with driver.open_reader(overlay.path) as reader:
        with reader.lend() as lent:
            assert attach(lent).read([(0, 4), (MIB, 1)]) == [b"new!", b"\xee"]


async def test_images_of_other_clusters_and_programs_are_left_alone(
    pool: RbdPool, rbd_pool: CephConnection, image: Path
) -> None:
    driver, foreign = driver_for(pool), f"{rbd_pool.pool}/vm-100-disk-0"
    pool.ceph.rbd("create", "--size=1M", foreign)
    with own_rbd_pool(pool.ceph, rbd_pool) as other:
        theirs = overlay_in(other, image)
        await driver_for(other).create_root_disk(theirs)
        await driver_for(other).remove_root_disk(theirs.path)
        await driver_for(other).create_volume(theirs.path, MIB)
        images = other.images()

        await driver.remove_unused_bases(overlay_in(pool, image).path, ())
        with pytest.raises(BlixardError, match="not in an RBD pool of this cluster"):
            await driver.remove_volume(theirs.path)
        with pytest.raises(BlixardError, match="not an RBD image of Blixard"):
            await driver.remove_volume(f"rbd:{foreign}")
        assert (len(images), other.images()) == (2, images)
    pool.ceph.rbd("rm", "--no-progress", foreign)  # fails if the image is gone


@pytest.mark.long
async def test_a_disk_with_an_operators_clone_keeps_all_snapshots(pool: RbdPool) -> None:
    driver, path = driver_for(pool), str(pool.layout.volume(str(uuid.uuid4())))
    rbd, spec, clone = pool.ceph.rbd, path.removeprefix("rbd:"), f"{pool.connection.pool}/clone"
    await driver.create_volume(path, MIB)
    for name in ("_nightly", "golden", f"_backup.{'0' * 24}"):
        rbd("snap", "create", f"{spec}@{name}")
    rbd("clone", "--rbd-default-clone-format=2", f"{spec}@golden", clone)
    with pytest.raises(BlixardError, match="has clones"):
        await driver.remove_volume(path)

    await driver.retire(path)
    await driver.remove_unused_bases(path, ())
    (name,) = pool.images()
    kept = path + name[name.index(".replaced-") :]
    assert await driver.snapshots(kept) == ["_nightly", "golden"]

    rbd("rm", clone)
    rbd("snap", "purge", kept.removeprefix("rbd:"))
    await driver.remove_unused_bases(path, ())
    assert pool.images() == []


@pytest.mark.long
async def test_a_half_removed_base_image_is_uploaded_again(pool: RbdPool, image: Path) -> None:
    driver, overlay = driver_for(pool), overlay_in(pool, image)
    await driver.image(overlay.path).sibling("base", SHA256).create(MIB)
    await driver.create_root_disk(overlay)
    assert pool.read(overlay.path).startswith(image.read_bytes())
