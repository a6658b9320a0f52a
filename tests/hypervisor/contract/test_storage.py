"""Storage driver contract: every test runs against a directory pool and against a real Ceph."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.contract.storage import StorageDriver
from blixard.hypervisor.disks import extents
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import Layout, RbdLayout, draft_path, pool_root
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord, PoolSpec
from tests.hypervisor.hosts import guest_directory
from tests.hypervisor.rbd_disks import RbdPool, differing_sectors
from tests.support.storage.ceph import rbd_pool_spec

MIB = 1 << 20
IMAGE = (b"\xee" * (5 * MIB)).ljust(9 * MIB, b"\0") + b"\xdd" * 1024
"""Has a hole, and ends inside one of Ceph's objects."""


class Store:
    """A driver, its pool, and a base image in qcow2 format."""

    def __init__(self, root: Path, pool: RbdPool | None) -> None:
        drivers = StorageDrivers()
        self.layout: Layout | RbdLayout
        if pool is None:
            directory = pool_root(str(root), "0" * 16, "n1", shared=True)
            self.layout = Layout(directory)
            self.pool = PoolRecord(spec=PoolSpec(path=str(root), shared=True), id="0" * 16)
            for path in (directory, self.layout.vms, self.layout.volumes):
                make_directory(path)
        else:
            drivers.rbd.use_pools(pool.find_connection)
            self.layout = pool.layout
            self.pool = PoolRecord(spec=rbd_pool_spec(pool.connection), id=pool.connection.pool_id)
        self.volume = str(self.layout.volume(str(uuid.uuid4())))
        self.driver: StorageDriver = drivers.driver(self.volume)
        self._image = root / hashlib.sha256(IMAGE).hexdigest()
        (root / "raw").write_bytes(IMAGE)
        subprocess.run(
            ("qemu-img", "convert", "-O", "qcow2", root / "raw", self._image), check=True
        )
        self._image.chmod(0o444)

    def overlay(self, size_bytes: int = 16 * MIB) -> Overlay:
        path = self.layout.root_disk(str(uuid.uuid4()))
        if isinstance(self.layout, Layout):
            make_directory(path.parent)
        return Overlay(
            path=str(path), base_path=str(self._image), base_format="qcow2", size_bytes=size_bytes
        )

    async def read(self, path: str, onto: bytes = b"") -> bytes:
        """Apply the extents of the driver's reader to a disk that holds `onto`."""
        async with self.driver.open_reader(path) as reader:
            content = bytearray(onto.ljust(reader.size_bytes, b"\0"))
            for offset, length, zero in extents.split_for_reading(reader.extents):
                data = bytes(length) if zero else await reader.read(offset, length)
                content[offset : offset + length] = data
        return bytes(content)


@pytest.fixture(params=["directory", pytest.param("rbd", marks=pytest.mark.slow)])
def store(request: pytest.FixtureRequest) -> Iterator[Store]:
    root = guest_directory()
    yield Store(root, request.getfixturevalue("pool") if request.param == "rbd" else None)
    shutil.rmtree(root)


async def test_volume_is_created_once_grows_and_is_removed(store: Store) -> None:
    driver, path = store.driver, store.volume
    assert (await driver.exists(path), await driver.used_bytes(path)) == (False, 0)
    with pytest.raises(BlixardError, match="is missing") as missing:
        await driver.grow(path, MIB)
    assert missing.value.code is Code.FAILED_PRECONDITION

    async with driver.open_writer(path, MIB + 512, None) as writer:
        await writer.write(MIB, b"\1" * 512)
    await driver.create_volume(path, 2 * MIB)
    assert await driver.last_size(path, in_thread) == MIB + 512
    await driver.grow(path, 6 * MIB)
    await driver.grow(path, MIB)
    assert await driver.last_size(path, in_thread) == 6 * MIB
    assert await driver.used_bytes(path) > 0
    expected = (bytes(MIB) + b"\1" * 512).ljust(6 * MIB, b"\0")
    assert differing_sectors(await store.read(path), expected) == []

    for _ in range(2):
        await driver.remove_volume(path)
    assert await driver.last_size(path, in_thread) is None


async def test_root_disks_start_as_their_image_and_are_independent(store: Store) -> None:
    driver, first, second = store.driver, store.overlay(), store.overlay(len(IMAGE))
    assert await driver.create_root_disk(first)
    expected = bytearray(IMAGE.ljust(first.size_bytes, b"\0"))
    async with driver.open_writer(first.path, first.size_bytes, first) as writer:
        await writer.zero(0, 4 * MIB + 512)
        await writer.write(12 * MIB, b"\2" * 4096)
    expected[: 4 * MIB + 512] = bytes(4 * MIB + 512)
    expected[12 * MIB : 12 * MIB + 4096] = b"\2" * 4096
    assert not await driver.create_root_disk(first)
    assert await driver.create_root_disk(second)

    for onto in (b"", IMAGE):
        assert differing_sectors(await store.read(first.path, onto), expected) == []
    await driver.remove_root_disk(first.path)
    await driver.remove_unused_bases(first.path, ())
    assert not await driver.exists(first.path)
    assert differing_sectors(await store.read(second.path), IMAGE) == []


async def test_root_disk_cannot_be_smaller_than_its_image(store: Store) -> None:
    overlay = store.overlay(MIB)
    with pytest.raises(BlixardError, match="smaller than the base image"):
        await store.driver.create_root_disk(overlay)
    assert not await store.driver.exists(overlay.path)


@pytest.mark.long
async def test_revert_restores_content_and_size_and_keeps_all_snapshots(store: Store) -> None:
    driver, path = store.driver, store.volume
    # "2" is also the ID that QEMU gives to the second snapshot in a file.
    for number, name in ((9, "2"), (1, "2"), (2, "later"), (3, "last")):
        async with driver.open_writer(path, MIB if name == "2" else number * MIB, None) as writer:
            await writer.write(0, bytes([number]) * 512)
        await driver.create_snapshot(path, name)
    for number, name in ((1, "2"), (3, "last"), (2, "later")):
        await driver.revert_snapshot(path, name)
        assert await driver.last_size(path, in_thread) == number * MIB
        assert (await store.read(path))[:512] == bytes([number]) * 512

    for _ in range(2):
        await driver.delete_snapshot(path, "later")
    with pytest.raises(BlixardError) as missing:
        await driver.revert_snapshot(path, "later")
    assert missing.value.code is Code.FAILED_PRECONDITION
    await driver.remove_volume(path)
    await driver.delete_snapshot(path, "last")
    assert not await driver.exists(path)


async def test_a_snapshot_uses_the_space_that_nothing_else_shares(store: Store) -> None:
    driver, path, block = store.driver, store.volume, 4 * MIB  # the size of Ceph's objects

    async def write(*numbers: int) -> None:
        async with driver.open_writer(path, 8 * block, None) as writer:
            for offset in (n * block + part for n in numbers for part in range(0, block, MIB)):
                await writer.write(offset, b"\1" * MIB)

    async def snapshot_blocks() -> dict[str, int]:
        sizes = await driver.measure_snapshots(path, in_thread)
        return {name: round(size / block) for name, size in sizes.items()}

    assert await driver.measure([path], in_thread) == {}
    await write(0, 1, 2, 3, 4)
    assert await snapshot_blocks() == {}
    await driver.create_snapshot(path, "first")
    assert await snapshot_blocks() == {"first": 0}
    await write(0, 1, 5)
    await driver.create_snapshot(path, "second")
    await write(0, 2)  # Both snapshots have the former block 2.
    assert await snapshot_blocks() == {"first": 2, "second": 1}
    assert (await driver.measure([path], in_thread))[path].used_bytes // block == 10
    await driver.delete_snapshot(path, "first")
    assert await snapshot_blocks() == {"second": 2}
    async with driver.open_writer(path, 8 * block, None) as writer:
        await writer.zero(3 * block, block)
    assert await snapshot_blocks() == {"second": 3}


async def test_rename_never_replaces_a_disk(store: Store) -> None:
    driver, path = store.driver, store.overlay().path
    await driver.create_volume(draft_path(path), MIB)
    for _ in range(2):
        await driver.rename(draft_path(path), path)
    await driver.create_volume(draft_path(path), 2 * MIB)
    with pytest.raises(BlixardError, match="already exists"):
        await driver.rename(draft_path(path), path)
    assert await driver.size(path) == MIB

    await driver.remove_root_disk(path)
    assert not await driver.exists(draft_path(path))


async def test_state_of_the_highest_epoch_wins(store: Store) -> None:
    driver, path = store.driver, store.overlay().path
    variables = bytes(range(256)) * 4096
    assert await driver.load_state(path, "boot") == b""
    for epoch, content in ((9, b"old"), (10, variables), (9, b"from the previous node")):
        await driver.save_state(path, "boot", epoch, content, in_thread)
    assert await driver.load_state(path, "boot") == variables
    assert await driver.load_state(path, "snapshots") == b""

    await driver.remove_root_disk(path)
    assert await driver.load_state(path, "boot") == b""


@pytest.mark.long
async def test_sparse_disk_of_terabytes_uses_space_only_for_its_data(store: Store) -> None:
    driver, size_bytes = store.driver, 2 << 40
    async with driver.open_writer(store.volume, size_bytes, None) as writer:
        await writer.write(size_bytes - 512, b"\3" * 512)
    assert await driver.used_bytes(store.volume) < 16 * MIB
    async with driver.open_reader(store.volume) as reader:
        assert extents.total_bytes(reader.extents) <= 4 * MIB
        assert await reader.read(size_bytes - 512, 512) == b"\3" * 512
    await driver.remove_volume(store.volume)


async def test_only_complete_disks_are_listed(store: Store) -> None:
    driver, root = store.driver, store.overlay()
    await driver.create_root_disk(root)
    for path in (store.volume, draft_path(store.overlay().path)):
        await driver.create_volume(path, MIB)
    listed = await driver.list_disks(store.pool, "n1", in_thread)
    assert {disk.path: disk.is_volume for disk in listed} == {root.path: False, store.volume: True}
    assert str(store.layout.root_disk(listed[0].uuid)) == root.path


async def test_a_writer_is_a_client_until_it_closes_the_disk(store: Store) -> None:
    driver, path = store.driver, store.volume
    assert not await driver.clients(path, in_thread)
    async with driver.open_writer(path, MIB, None):
        (client,) = await driver.clients(path, in_thread)
    assert client.host == ("" if store.pool.spec.capabilities.files else "127.0.0.1")
    assert not await driver.clients(path, in_thread)


async def test_descriptions_are_replaced_and_removed(store: Store) -> None:
    driver, pool = store.driver, store.pool
    assert await driver.load_description(pool, "n1", "vm-1", in_thread) == b""
    await driver.save_description(pool, "n1", "vm-1", b"", in_thread)
    await driver.save_description(pool, "n1", "vm-2", b"other", in_thread)
    for content in (b"long\n" * 50_000, b"short", b""):
        await driver.save_description(pool, "n1", "vm-1", content, in_thread)
        assert await driver.load_description(pool, "n1", "vm-1", in_thread) == content
    assert await driver.load_description(pool, "n1", "vm-2", in_thread) == b"other"
