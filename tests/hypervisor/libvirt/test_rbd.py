"""Guests whose disks are in a real Ceph, alone or together with disk files."""

from __future__ import annotations

import dataclasses
import subprocess
from collections.abc import AsyncIterator
from copy import deepcopy
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, DomainState
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, CheckpointExport, Extent
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import Layout, pool_root
from blixard.hypervisor.libvirt.migration.xml import disks_to_copy
from blixard.hypervisor.libvirt.xml.rbd import secret_uuid
from blixard.hypervisor.storage import rbd_images
from blixard.hypervisor.storage.copying import keep_going
from blixard.model.errors import BlixardError
from blixard.model.vm import Firmware
from tests.hypervisor.checkpoint_reader import CheckpointMirror, blocks, write_as_guest
from tests.hypervisor.hosts import LibvirtHost
from tests.hypervisor.rbd_disks import RbdPool, differing_sectors

pytestmark = pytest.mark.libvirt

ROOT, VOLUME, RBD, FILE = "root", "volume", "rbd", "file"
MIB, SECTOR = 1 << 20, 512
IMAGE_BYTES, ROOT_BYTES, VOLUME_BYTES = 9 * MIB, 16 * MIB, 5 * MIB + SECTOR


class Guest:
    """A domain with a root disk and a volume. `expected` holds the content of each."""

    def __init__(self, host: LibvirtHost, pool: RbdPool, root: str, volume: str) -> None:
        self.host, self.pool, self.backend = host, pool, host.backend
        self.domain = domain = host.domain()
        self.uuid = domain.uuid
        image = Path(domain.overlay.base_path).read_bytes()[:SECTOR].ljust(IMAGE_BYTES, b"\xee")
        if not (base := host.root / ("ab" * 32)).exists():
            base.write_bytes(image)
        overlay = replace(domain.overlay, path=self.path_in(root, ROOT), base_path=str(base))
        self.domain = replace(
            domain,
            overlay=replace(overlay, size_bytes=ROOT_BYTES),
            disks=(Disk(name="data", path=self.path_in(volume, VOLUME)),),
        )
        self.expected = {
            ROOT: bytearray(image.ljust(ROOT_BYTES, b"\0")),
            VOLUME: bytearray(VOLUME_BYTES),
        }
        self._writes = 0

    def path_in(self, kind: str, disk: str) -> str:
        root = pool_root(str(self.host.root), "0" * 16, "n1", shared=False)
        for directory in (root, Layout(root).vms, Layout(root).volumes):
            make_directory(directory)
        layout = self.pool.layout if kind == RBD else Layout(root)
        return str(layout.root_disk(self.uuid) if disk == ROOT else layout.volume(self.uuid))

    def path(self, disk: str) -> str:
        return self.domain.overlay.path if disk == ROOT else self.domain.disks[0].path

    async def create(self) -> Guest:
        await self.backend.create_volume(self.path(VOLUME), VOLUME_BYTES)
        await self.backend.define(self.domain)
        return self

    async def put(self, disk: str, offset: int, byte: int, length: int = SECTOR) -> None:
        """Write as the running guest. The byte 0 discards the range."""
        await write_as_guest(self.host, self.domain, offset, byte, length, path=self.path(disk))
        self.expected[disk][offset : offset + length] = bytes([byte]) * length

    async def write(self) -> None:
        """Write one sector into a new block of each disk."""
        self._writes += 1
        for disk in self.expected:
            await self.put(disk, self._writes * BLOCK_BYTES + SECTOR, self._writes)

    async def move(self, disk: str, kind: str) -> None:
        """Move a disk, and do what the node does after a successful move."""
        source, target = self.path(disk), self.path_in(kind, disk)
        root = replace(self.domain.overlay, path=target, must_exist=False)
        overlay = root if disk == ROOT else None
        move = DiskMove(uuid=self.uuid, source=source, target=target, overlay=overlay)
        assert await self.backend.move_disk(move, keep_going)
        if overlay is None:
            self.domain = replace(self.domain, disks=(Disk(name="data", path=target),))
        else:
            self.domain = replace(self.domain, overlay=replace(overlay, must_exist=True))
        await self.backend.finish_disk_move(self.uuid, self.domain.directory)
        await self.backend.define(self.domain)
        await self.backend.remove_volume(source)

    async def state(self) -> DomainState:
        observed = await self.backend.observe(self.uuid)
        assert observed is not None
        return observed.state

    def check_disks(self) -> None:
        for disk, expected in self.expected.items():
            assert differing_sectors(self.pool.read(self.path(disk)), expected) == [], disk

    async def back_up(self, mirror: CheckpointMirror) -> CheckpointExport:
        """Update the mirror from a new checkpoint, and compare it with the expected content."""
        export = await mirror.sync(self.backend)
        for mirrored, expected in zip(mirror.disks.values(), self.expected.values(), strict=True):
            assert differing_sectors(bytes(mirrored), expected) == []
        return export


@pytest.fixture
async def host(pool: RbdPool, libvirt_host: LibvirtHost) -> AsyncIterator[LibvirtHost]:
    libvirt_host.backend.use_rbd_pools(pool.find_connection)
    yield libvirt_host
    if (secret := secret_uuid(pool.connection)) in libvirt_host.virsh("secret-list"):
        libvirt_host.virsh("secret-undefine", secret)


async def test_guest_boots_grows_and_gets_a_volume(host: LibvirtHost, pool: RbdPool) -> None:
    guest, backend = Guest(host, pool, RBD, RBD), host.backend
    guest.domain = replace(guest.domain, io_limits=IoLimits(disk_iops=5000))
    await backend.define(replace(guest.domain, disks=()))
    await backend.start(guest.uuid)
    await host.wait_booted(guest.domain)
    observed = await backend.observe(guest.uuid)
    assert observed is not None
    visible = Path(f"/proc/{observed.pid}/cmdline").read_text() + host.virsh("dumpxml", guest.uuid)
    assert pool.connection.key not in visible

    host.virsh("secret-undefine", secret_uuid(pool.connection))  # like a restart of libvirtd
    await guest.create()
    await backend.update(guest.domain)
    await backend.grow_disk(guest.uuid, 2 * ROOT_BYTES)
    await backend.grow_volume(guest.path(VOLUME), 2 * VOLUME_BYTES, guest.uuid)
    for disk, content in guest.expected.items():
        content.extend(bytes(len(content)))
        await guest.put(disk, len(content) - SECTOR, 7)
    assert "total_iops_sec : 5000" in host.virsh("blkdeviotune", guest.uuid, "vdc")

    driver, volume = backend.storage(guest.path(VOLUME)), guest.path(VOLUME)
    await guest.put(VOLUME, 0, 1, 4 * MIB)
    used_bytes = await driver.used_bytes(volume)
    await guest.put(VOLUME, 0, 0, 4 * MIB)
    assert await driver.used_bytes(volume) == used_bytes - 4 * MIB

    await backend.undefine(guest.uuid, guest.domain.directory)
    guest.check_disks()


@pytest.mark.parametrize(
    ("root", "volume"),
    [
        (RBD, RBD),
        pytest.param(RBD, FILE, marks=pytest.mark.long),
        pytest.param(FILE, RBD, marks=pytest.mark.long),
    ],
)
async def test_backups_are_incremental(
    host: LibvirtHost, pool: RbdPool, root: str, volume: str
) -> None:
    guest = await Guest(host, pool, root, volume).create()
    mirror = CheckpointMirror(guest.domain)
    await host.backend.start(guest.uuid)
    await guest.put(ROOT, 8 * MIB, 0, MIB)
    await guest.put(VOLUME, 0, 9, MIB)  # Ceph would report a new object as changed from its start
    assert not (await guest.back_up(mirror)).root.incremental

    await guest.write()
    export = await guest.back_up(mirror)
    assert [blocks(disk) for disk in (export.root, *export.volumes.values())] == [[1], [1]]

    # The guest has never written this object of the image, so the clone has no copy of it.
    await guest.put(ROOT, 4 * MIB, 0, 4 * MIB)
    await guest.write()
    await host.backend.destroy(guest.uuid)
    assert (await guest.back_up(mirror)).root.incremental

    in_ceph = guest.path(ROOT if root == RBD else VOLUME)
    assert len(pool.snapshots(in_ceph)) == 2
    await host.backend.delete_chain(guest.uuid, mirror.chain)
    assert pool.snapshots(in_ceph) == []


@pytest.mark.long
async def test_backups_of_large_sparse_disks_read_whole_objects(
    host: LibvirtHost, pool: RbdPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rbd_images, "EXACT_DIFF_BYTES", 0)
    monkeypatch.setattr(rbd_images, "_REQUESTS_PER_OBJECT_READ", 0)
    guest = await Guest(host, pool, RBD, RBD).create()
    mirror = CheckpointMirror(guest.domain)
    await host.backend.start(guest.uuid)
    await guest.put(VOLUME, 0, 9, VOLUME_BYTES)
    await guest.back_up(mirror)

    await guest.put(ROOT, 12 * MIB, 3)
    export = await guest.back_up(mirror)
    assert export.root.extents == [Extent(12 * MIB, 4 * MIB)]

    await guest.put(ROOT, 4 * MIB, 0, 4 * MIB)  # an object that only the base image has
    await guest.put(ROOT, 12 * MIB, 0, 4 * MIB)
    await guest.put(VOLUME, MIB, 0, MIB)
    await guest.back_up(mirror)

    await guest.write()
    await host.backend.snapshot_create(guest.uuid, "between", "", disk_only=True)
    await host.backend.snapshot_delete(guest.uuid, "between")
    pool.ceph.rbd("flatten", "--no-progress", guest.path(ROOT).removeprefix("rbd:"))
    await guest.put(ROOT, 8 * MIB, 4)
    await host.crash(guest.uuid)
    await host.backend.destroy(guest.uuid)
    assert (await guest.back_up(mirror)).root.incremental
    await guest.back_up(CheckpointMirror(guest.domain, "other"))


@pytest.mark.long
async def test_backup_stays_incremental_after_a_crash(host: LibvirtHost, pool: RbdPool) -> None:
    guest = await Guest(host, pool, RBD, RBD).create()
    read_only = replace(guest.domain.disks[0], read_only=True)
    await host.backend.define(replace(guest.domain, disks=(read_only,)))
    mirror = CheckpointMirror(guest.domain)
    await host.backend.start(guest.uuid)
    await guest.back_up(mirror)
    await guest.put(ROOT, 3 * BLOCK_BYTES, 5)
    await host.crash(guest.uuid)
    await host.backend.destroy(guest.uuid)

    export = await guest.back_up(mirror)
    assert [blocks(disk) for disk in (export.root, *export.volumes.values())] == [[3], []]


@pytest.mark.long
@pytest.mark.parametrize(("volume", "firmware"), [(RBD, Firmware.BIOS), (FILE, Firmware.UEFI)])
async def test_snapshots_of_disks(
    host: LibvirtHost, pool: RbdPool, volume: str, firmware: Firmware
) -> None:
    guest, backend = Guest(host, pool, RBD, volume), host.backend
    guest.domain = replace(guest.domain, firmware=firmware, memory_mib=128)
    await guest.create()
    await backend.snapshot_create(guest.uuid, "1", "")
    saved = {"1": deepcopy(guest.expected)}
    await backend.start(guest.uuid)
    await guest.write()
    with pytest.raises(BlixardError, match="disk-only"):
        await backend.snapshot_create(guest.uuid, "memory", "")
    for name in ("deleted", "running"):
        await backend.snapshot_create(guest.uuid, name, "", disk_only=True)
    saved["running"] = deepcopy(guest.expected)
    await backend.snapshot_delete(guest.uuid, "deleted")
    await guest.write()
    mirror = CheckpointMirror(guest.domain)
    await guest.back_up(mirror)

    for name in ("running", "1"):
        await backend.record_revert(guest.uuid, 2)
        await backend.snapshot_revert(guest.uuid, name)
        observed = await backend.observe(guest.uuid)
        assert observed is not None
        assert (observed.state, observed.reverting) == (DomainState.STOPPED, 0)
        guest.expected = saved[name]
        assert not (await guest.back_up(mirror)).root.incremental
        await backend.snapshot_delete(guest.uuid, name)
        await backend.start(guest.uuid)
    await backend.delete_chain(guest.uuid, mirror.chain)
    assert await backend.snapshots(guest.uuid) == ()
    assert pool.snapshots(guest.path(ROOT)) == []


async def _clone(guest: Guest, kind: str, snapshot: str = "") -> Guest:
    clone = Guest(guest.host, guest.pool, kind, kind)
    volumes = {guest.path(VOLUME): clone.path(VOLUME)}
    source = CloneSource(uuid=guest.uuid, snapshot=snapshot, volumes=volumes)
    assert await guest.backend.clone_disks(replace(clone.domain, disks=()), source, keep_going)
    await guest.backend.define(clone.domain)
    clone.expected = deepcopy(guest.expected)
    return clone


@pytest.mark.long
@pytest.mark.parametrize(("source", "target"), [(RBD, RBD), (RBD, FILE), (FILE, RBD)])
async def test_clones_outlive_their_source(
    host: LibvirtHost, pool: RbdPool, source: str, target: str
) -> None:
    guest = await Guest(host, pool, source, source).create()
    await host.backend.start(guest.uuid)
    await guest.write()
    await guest.put(ROOT, 8 * MIB, 0, MIB)
    clones = [await _clone(guest, target)]
    if source == RBD:
        await host.backend.snapshot_create(guest.uuid, "before", "", disk_only=True)
        await guest.write()
        clones.append(await _clone(guest, target, "before"))
        clones[1].expected = clones[0].expected
    assert await host.backend.chains(guest.uuid) == frozenset()

    await host.backend.undefine(guest.uuid, guest.domain.directory)
    for disk in guest.expected:
        await host.backend.remove_volume(guest.path(disk))
    for clone in clones:
        clone.check_disks()
    if target == RBD:  # The second of the image's three objects is still shared.
        root = clones[0].path(ROOT)
        assert await host.backend.storage(root).used_bytes(root) <= 8 * MIB


@pytest.mark.long
async def test_cancelled_clone_leaves_nothing(host: LibvirtHost, pool: RbdPool) -> None:
    guest = await Guest(host, pool, RBD, RBD).create()
    images, clone, calls = pool.images(), Guest(host, pool, RBD, RBD), iter(range(3))

    async def cancel_at_the_root_disk(_done: int, _total: int) -> bool:
        return next(calls, None) is not None

    source = CloneSource(uuid=guest.uuid, volumes={guest.path(VOLUME): clone.path(VOLUME)})
    assert not await host.backend.clone_disks(clone.domain, source, cancel_at_the_root_disk)
    assert (pool.images(), pool.snapshots(guest.path(ROOT))) == (images, [])


@pytest.mark.long
@pytest.mark.parametrize("is_live", [True, False])
async def test_disks_move_to_ceph_and_back(host: LibvirtHost, pool: RbdPool, is_live: bool) -> None:
    guest = await Guest(host, pool, FILE, FILE).create()
    for kind in (RBD, FILE):
        await host.backend.start(guest.uuid)
        await guest.write()
        await guest.put(ROOT, 4 * MIB if kind == RBD else 2 * MIB, 0, 2 * MIB)
        if not is_live:
            await host.backend.destroy(guest.uuid)
        for disk in (ROOT, VOLUME):
            await guest.move(disk, kind)
        if is_live:
            assert await guest.state() is DomainState.RUNNING
            await guest.write()
        await guest.back_up(CheckpointMirror(guest.domain))
        if is_live and kind == FILE:  # QEMU now has the root disk open without its base image.
            source = guest.path(ROOT)
            overlay = replace(guest.domain.overlay, path=f"{guest.domain.directory}/root.qcow2")
            move = DiskMove(uuid=guest.uuid, source=source, target=overlay.path, overlay=overlay)
            assert await host.backend.move_disk(move, keep_going)
            guest.domain = replace(guest.domain, overlay=overlay)
        await host.backend.destroy(guest.uuid)
        guest.check_disks()
    assert pool.images() == []


@pytest.mark.long
async def test_buffered_disks_move_live_to_ceph(
    host: LibvirtHost, pool: RbdPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The guest's files count as being on btrfs or ZFS."""
    local = subprocess.check_output(
        ["findmnt", "-fno", "FSTYPE", "-T", host.root], text=True
    ).strip()
    monkeypatch.setattr("blixard.hypervisor.host.direct_io.CHECKSUMMING_FILE_SYSTEMS", (local,))
    guest = await Guest(host, pool, FILE, FILE).create()
    await host.backend.start(guest.uuid)
    await guest.write()
    for disk in (ROOT, VOLUME):
        await guest.move(disk, RBD)
    definition = host.virsh("dumpxml", guest.uuid)
    assert definition.count("cache='writeback'") == 2
    assert disks_to_copy(definition) == []
    mirror = CheckpointMirror(guest.domain)
    for _ in range(2):
        await guest.write()
        await guest.back_up(mirror)
    await host.backend.destroy(guest.uuid)
    guest.check_disks()


@pytest.mark.long
async def test_export_includes_the_image(host: LibvirtHost, pool: RbdPool) -> None:
    guest = await Guest(host, pool, RBD, RBD).create()
    with (exported := host.root / "exported").open("w+b") as file:
        assert await host.backend.export_disk(guest.uuid, file.fileno(), keep_going) == "qcow2"
    assert differing_sectors(pool.read(str(exported)), guest.expected[ROOT]) == []


@pytest.mark.long
async def test_a_saved_guest_resumes_with_a_new_user(host: LibvirtHost, pool: RbdPool) -> None:
    guest = await Guest(host, pool, RBD, RBD).create()
    await host.backend.start(guest.uuid)
    host.virsh("managedsave", guest.uuid)
    rights = ("mon", "profile rbd", "osd", f"profile rbd pool={pool.connection.pool}")
    key = pool.ceph("auth", "get-or-create-key", "client.successor", *rights).strip()
    connection = dataclasses.replace(pool.connection, user="successor", key=key)
    host.backend.use_rbd_pools(lambda pool_id: connection)

    await host.backend.start(guest.uuid)
    assert "restored" in host.virsh("domstate", "--reason", guest.uuid)
    await guest.write()
    await host.backend.undefine(guest.uuid, guest.domain.directory)
    guest.check_disks()
