"""Migration of only the changed blocks between two real libvirt daemons, and its rollback."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk
from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.checkpoint_names import new_checkpoint_name
from blixard.hypervisor.disks.qemu_img import rebase_qcow2
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.migration.overlays import allow_writes
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import qemu_io
from tests.hypervisor.migration_hosts import LibvirtHostPair, ignore_progress, open_pair

MIB = 1 << 20
DISK_BYTES = 32 * MIB
real = pytest.mark.libvirt


class Scene:
    """A domain with a volume, a replica of both disks on the target, and their expected content."""

    def __init__(self, pair: LibvirtHostPair) -> None:
        self.pair, self.source, self.target = pair, pair.source.backend, pair.target.backend
        volume = Disk(name="data", path=str(pair.source.root / "volumes" / "data.qcow2"))
        domain = pair.source.domain(disks=(volume,))
        self.domain = replace(domain, overlay=replace(domain.overlay, size_bytes=DISK_BYTES))
        moved = replace(volume, path=str(pair.target.root / "volumes" / "data.qcow2"))
        self.on_target = replace(pair.on_target(self.domain), disks=(moved,))
        self.uuid, self.reversed = domain.uuid, new_checkpoint_name("reversed")
        self.disks = [domain.overlay.path, volume.path]
        self.target_disks = [self.on_target.overlay.path, moved.path]
        self.replica, self.replicated, self.expected = (
            [str(pair.target.root / f"{kind}{number}.qcow2") for number in (0, 1)]
            for kind in ("replica", "replicated", "expected")
        )
        self.since = self.backup = ""

    async def set_up(self) -> None:
        """Replicate the disks, and then change them."""
        await self.source.create_volume(self.disks[1], DISK_BYTES)
        await self.source.define(self.domain)
        self.backup = await self._checkpoint("backup")
        for disk in self.disks:
            qemu_io(disk, "write -P 1 8M 16M")
        self.since = await self._checkpoint("replica")
        for copies in (self.replica, self.replicated, self.expected):
            for disk, copy in zip(self.disks, copies, strict=True):
                shutil.copyfile(disk, copy)
        await rebase_qcow2(Path(self.replica[0]), self.on_target.overlay.base_path, "raw")
        for disk in (*self.disks, *self.expected):
            qemu_io(disk, "write -P 2 9M 1M", "write -z -u 12M 1M")

    async def start(self) -> None:
        await self.source.start(self.uuid)
        await self.pair.source.wait_booted(self.domain)

    def write_as_guest(self) -> None:
        """Write less than a cluster to each disk of the running guest."""
        request = "write -P 3 20M 4k"
        for device, expected in zip(("virtio-disk0", "ua-volume-data"), self.expected, strict=True):
            for command in (request, "flush"):
                line = f'qemu-io -d /machine/peripheral/{device}/virtio-backend "{command}"'
                self.pair.source.virsh("qemu-monitor-command", "--hmp", self.uuid, line)
            qemu_io(expected, request)

    async def migrate(self, *, live: bool) -> None:
        layout, sockets = await self.pair.receive(self.on_target, live=live, data=DISK_BYTES)
        for file in self.replica:
            await self.target.create_rollback_point(file)
        links = dict(zip(self.target_disks, self.replica, strict=True))
        await self.target.use_replica(self.on_target, links, self.reversed)
        await self.split()
        if live:
            await asyncio.to_thread(self.write_as_guest)
        layout = replace(layout, since=self.since)
        assert await self.source.send(
            self.uuid, layout, sockets, limits=MigrationLimits(), on_progress=ignore_progress
        )

    async def split(self) -> None:
        await self.source.split_changes(self.uuid, self.since, self.reversed)

    async def changed_since(self, backend: Any, checkpoint: str) -> int:
        """Return the bytes of the root disk that a chain's next checkpoint reads."""
        chain = checkpoint.partition(".")[0]
        async with backend.checkpoint(self.uuid, chain=chain, since=checkpoint) as export:
            assert all(disk.incremental for disk in (export.root, *export.volumes.values()))
            return extents.total_bytes(export.root.extents)

    async def _checkpoint(self, chain: str) -> str:
        async with self.source.checkpoint(self.uuid, chain=chain) as export:
            return export.checkpoint


@pytest.fixture
async def scene(two_libvirts: Any, tmp_path: Path) -> AsyncIterator[Scene]:
    pair = LibvirtHostPair(*two_libvirts, tmp_path.name)
    async with open_pair(pair):
        made = Scene(pair)
        await made.set_up()
        yield made


def assert_equal(disks: list[str], expected: list[str]) -> None:
    for pair in zip(disks, expected, strict=True):
        done = subprocess.run(
            ["qemu-img", "compare", "-U", *pair], capture_output=True, check=False
        )
        assert done.returncode == 0, (pair, done.stdout, done.stderr)


@real
@pytest.mark.parametrize("live", [True, False])
async def test_the_disks_arrive_equal_and_the_chains_continue(scene: Scene, live: bool) -> None:
    if live:
        await scene.start()
    changes = await scene.source.inspect_changes(scene.uuid, scene.since)
    assert list(changes.values()) == [(DISK_BYTES, 2 * MIB)] * 2
    await scene.migrate(live=live)
    directory = scene.on_target.directory
    if live:
        assert not await scene.target.keep_replica(scene.uuid, directory), "it has not run yet"
        await scene.target.start(scene.uuid)
    assert await scene.target.keep_replica(scene.uuid, directory)
    assert await scene.changed_since(scene.target, scene.backup) == 16 * MIB
    assert await scene.changed_since(scene.target, scene.reversed) == live * (64 << 10)
    await scene.target.destroy(scene.uuid)
    assert_equal(scene.target_disks, scene.expected)
    with pytest.raises(BlixardError):
        await scene.target.roll_back(scene.target_disks[0])


@pytest.mark.long
@real
async def test_the_replica_is_rolled_back_after_the_target_is_killed(scene: Scene) -> None:
    await scene.start()
    await scene.migrate(live=True)
    await scene.pair.target.crash(scene.uuid)
    await scene.target.undefine(scene.uuid, scene.on_target.directory)
    for file in scene.replica:
        await scene.target.roll_back(file)
        assert await scene.target.check_disk(file) == ""
    assert_equal(scene.replica, scene.replicated)


@pytest.mark.long
@real
@pytest.mark.parametrize("crashes", [False, True])
async def test_a_merge_keeps_the_writes_and_the_chains(scene: Scene, crashes: bool) -> None:
    await scene.start()
    await scene.split()
    await asyncio.to_thread(scene.write_as_guest)
    with pytest.raises(BlixardError, match="being merged"):
        await scene.changed_since(scene.source, scene.since)
    if crashes:
        await scene.pair.source.crash(scene.uuid)
        await scene.source.destroy(scene.uuid)
    await scene.source.merge_changes(scene.uuid, scene.domain.directory)
    assert not VmFiles(Path(scene.domain.directory)).split_files()
    assert "overlay-" not in scene.pair.source.virsh("dumpxml", "--inactive", scene.uuid)
    assert await scene.changed_since(scene.source, scene.since) == 2 * MIB + (64 << 10)
    await scene.source.destroy(scene.uuid)
    assert_equal(scene.disks, scene.expected)


def test_only_the_denial_of_the_merged_disk_is_removed(tmp_path: Path) -> None:
    rules = tmp_path / "profile.files"
    others = '  "/vms/root.qcow2" rk,\n  deny "/images/base" w,\n'
    rules.write_text(others + '  deny "/vms/root.qcow2" w,\n')
    allow_writes(rules, "/vms/root.qcow2")
    assert rules.read_text() == others
    allow_writes(tmp_path / "missing", "/vms/root.qcow2")
