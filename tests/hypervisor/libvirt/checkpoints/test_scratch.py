"""Scratch space holds only unread blocks, and its failure ends the export, not a guest's write."""

from __future__ import annotations

import asyncio
import json
import os
import random
import signal
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.contract.backend import Disk, Domain, DomainState
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, DiskReader, Extent
from blixard.hypervisor.disks import extents
from blixard.hypervisor.libvirt.checkpoints import backup_job, pull_job, scratch
from blixard.hypervisor.libvirt.checkpoints.disk_readers import SnapshotReader
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.checkpoint_reader import CheckpointMirror, stopped_disk, write_as_guest
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import LibvirtHost

pytestmark = pytest.mark.libvirt

BLOCK = BLOCK_BYTES
MIB = 1 << 20


@pytest.fixture
def small_directory(libvirt_host: LibvirtHost) -> Iterator[Path]:
    """An empty file system of 2 MiB."""
    (directory := libvirt_host.root / "scratch").mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=2m", "scratch", str(directory)]
    if subprocess.run(mount, check=False).returncode:
        pytest.skip("this process cannot mount a file system")
    yield directory
    subprocess.run(["umount", "--lazy", directory], check=True)


@pytest.fixture
async def host(libvirt_host: LibvirtHost, small_directory: Path) -> AsyncIterator[LibvirtHost]:
    """A host whose scratch space is in `small_directory`."""
    libvirt_host.scratch_directory = small_directory
    await libvirt_host.reopen()
    yield libvirt_host


def qmp(host: LibvirtHost, domain: Domain, command: str, **arguments: object) -> Any:
    request = json.dumps({"execute": command, "arguments": arguments})
    return json.loads(host.virsh("qemu-monitor-command", domain.uuid, request))["return"]


def used_blocks(host: LibvirtHost, domain: Domain) -> int:
    if host.scratch_directory is not None:
        stats = os.statvfs(host.scratch_directory)
        return (stats.f_blocks - stats.f_bfree) * stats.f_frsize // BLOCK
    files = list(pull_job.scratch_files(host.libvirt_directory, domain.uuid))
    assert files
    return sum(file.stat().st_blocks * 512 for file in files) // BLOCK


async def assert_nothing_is_left(host: LibvirtHost, domain: Domain) -> None:
    nodes = [node["node-name"] for node in qmp(host, domain, "query-named-block-nodes")]
    assert [name for name in nodes if not name.startswith("libvirt-")] == []
    assert not any(host.libvirt_directory.glob(f"qemu/domain-*-{domain.name[:20]}/blixard-*"))
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.state is DomainState.RUNNING


@pytest.mark.parametrize(
    "variant",
    [
        "one disk",
        *(
            pytest.param(name, marks=pytest.mark.long)
            for name in ("two disks", "own directory", "block job")
        ),
    ],
)
async def test_scratch_space_holds_only_blocks_that_are_still_to_be_read(
    libvirt_host: LibvirtHost,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    variant: str,
) -> None:
    host = libvirt_host
    if variant == "own directory":
        host.scratch_directory = request.getfixturevalue("small_directory")
        await host.reopen()
    elif variant == "block job":  # as for a VM that also has an RBD disk
        monkeypatch.setattr(pull_job, "needs_block_job", lambda _: True)
    domain = await defined(host, running=True, **({"disks": ()} if variant == "one disk" else {}))
    mirror = CheckpointMirror(domain)
    await write_as_guest(host, domain, 10 * BLOCK, 1, 60 * BLOCK)
    await mirror.sync(host.backend)
    await write_as_guest(host, domain, 10 * BLOCK, 2, 12 * BLOCK)
    async with host.backend.checkpoint(domain.uuid, chain="kept", since=mirror.since) as export:
        disk, first, second = (
            export.root,
            Extent(10 * BLOCK, 4 * BLOCK),
            Extent(14 * BLOCK, 8 * BLOCK),
        )
        await disk.keep_only(disk.extents)
        await write_as_guest(host, domain, 30 * BLOCK, 3, 40 * BLOCK)
        assert used_blocks(host, domain) == 0, "blocks outside the increment were copied"
        assert await disk.read(*first[:2]) == b"\2" * first.length
        await disk.release([first])
        await write_as_guest(host, domain, 10 * BLOCK, 4, 12 * BLOCK)
        assert used_blocks(host, domain) == 8
        assert await disk.read(*second[:2]) == b"\2" * second.length
        await disk.release([second])
        assert used_blocks(host, domain) == 0
    await assert_nothing_is_left(host, domain)
    await mirror.sync(host.backend)
    await host.backend.destroy(domain.uuid)
    mirror.check(host, domain)


async def test_request_that_spans_copied_and_other_blocks_sees_the_checkpoint(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """QEMU 7.2 takes the copied blocks of such a request from the disk."""
    host, find_extents = libvirt_host, SnapshotReader.find_extents
    domain = await defined(host, running=True)
    path = domain.disks[0].path
    await write_as_guest(host, domain, 0, 1, 4 * BLOCK, path=path)

    async def discard_first(reader: SnapshotReader) -> None:
        await write_as_guest(host, domain, 0, 0, 2 * BLOCK, path=path)
        await find_extents(reader)

    monkeypatch.setattr(SnapshotReader, "find_extents", discard_first)
    async with host.backend.checkpoint(domain.uuid, chain="kept") as export:
        disk = export.volumes[path]
        assert disk.extents == [Extent(0, 4 * BLOCK)]
        for offset in (0, BLOCK + 512):
            assert set(await disk.read(offset, 2 * BLOCK + 512)) == {1}


def scratch_servers() -> list[int]:
    """Return the qemu-nbd processes that this process has started."""
    children = [
        pid
        for file in Path("/proc/self/task").glob("*/children")
        for pid in file.read_text().split()
    ]
    return [int(pid) for pid in children if Path(f"/proc/{pid}/comm").read_text() == "qemu-nbd\n"]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["full", "slow", "killed"])
async def test_failed_scratch_space_fails_the_export_and_not_the_write(
    host: LibvirtHost, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setattr(scratch, "POLL_SECONDS", 3600)  # The guest is faster than the monitor.
    domain = await defined(host, running=True, disks=())
    mirror, needed = CheckpointMirror(domain), Extent(MIB, 3 * MIB)
    await mirror.sync(host.backend)
    await write_as_guest(host, domain, MIB, 1, 3 * MIB)
    async with host.backend.checkpoint(domain.uuid, chain="kept", since=mirror.since) as export:
        await export.root.keep_only([needed])
        await export.root.read(MIB, BLOCK)
        if fault != "full":
            (server,) = scratch_servers()
            os.kill(server, signal.SIGSTOP if fault == "slow" else signal.SIGKILL)
        await write_without_draining(
            host, domain, needed if fault == "full" else Extent(MIB, BLOCK)
        )
        for call in (export.root.release([Extent(MIB, BLOCK)]), export.root.read(2 * MIB, BLOCK)):
            with pytest.raises(BlixardError, match=r"scratch space in .* is full or has") as failed:
                await call
            assert failed.value.code is Code.CONFLICT
    await assert_nothing_is_left(host, domain)
    assert (await mirror.sync(host.backend)).root.incremental
    assert mirror.disks[""][MIB] == 2
    await host.backend.destroy(domain.uuid)
    mirror.check(host, domain)


async def write_without_draining(host: LibvirtHost, domain: Domain, extent: Extent) -> None:
    """Write through the guest's device, and wait only for that request, as a guest does."""

    def root_device() -> Any:
        return next(
            each for each in qmp(host, domain, "query-blockstats") if "virtio" in each["qdev"]
        )

    before = root_device()
    command = f'qemu-io -d {before["qdev"]} "aio_write -q -P 2 {extent.offset} {extent.length}"'
    await asyncio.to_thread(qmp, host, domain, "human-monitor-command", **{"command-line": command})
    while (stats := (await asyncio.to_thread(root_device))["stats"])["wr_bytes"] == before["stats"][
        "wr_bytes"
    ]:
        assert not stats["failed_wr_operations"]
        await asyncio.sleep(0.5)  # QEMU has no event for a completed write


async def test_missing_scratch_directory_is_named(libvirt_host: LibvirtHost) -> None:
    libvirt_host.scratch_directory = libvirt_host.root / "missing"
    await libvirt_host.reopen()
    domain = await defined(libvirt_host, running=True, disks=())
    with pytest.raises(BlixardError, match=r"missing is not a directory.*bulk\.scratch_dir"):
        await CheckpointMirror(domain).sync(libvirt_host.backend)


@pytest.mark.long
@pytest.mark.parametrize("in_own_directory", [False, True])
async def test_disk_that_exceeds_the_largest_file_is_exported(
    libvirt_host: LibvirtHost, in_own_directory: bool
) -> None:
    host, path, last = libvirt_host, str(libvirt_host.root / "volumes/large.qcow2"), 17 << 40
    host.scratch_directory = host.root if in_own_directory else None
    await host.reopen()
    await host.backend.create_volume(path, last + BLOCK)
    domain = await defined(host, running=True, disks=(Disk(name="large", path=path),))
    await write_as_guest(host, domain, last, 1, path=path)
    async with host.backend.checkpoint(domain.uuid, chain="kept") as export:
        await write_as_guest(host, domain, last, 2, path=path)
        assert await export.volumes[path].read(last, 1) == b"\1"


@pytest.mark.long
async def test_job_of_an_earlier_version_is_removed(libvirt_host: LibvirtHost) -> None:
    host = libvirt_host
    domain = await defined(host, running=True, disks=())
    mirror = CheckpointMirror(domain)
    await mirror.sync(host.backend)
    (directory,) = host.libvirt_directory.glob(f"qemu/domain-*-{domain.name[:20]}")
    path, owner = directory / f"blixard-{domain.uuid}-vda.qcow2", directory.stat()
    size = str(domain.overlay.size_bytes)
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", path, size], check=True)
    os.chown(path, owner.st_uid, owner.st_gid)
    disk = next(
        block["inserted"]["node-name"]
        for block in qmp(host, domain, "query-block")
        if block.get("inserted", {}).get("image", {}).get("filename") == domain.overlay.path
    )
    # These are the steps of version 0.18.0.
    note = ("--live", "--key", "blixard-copy", "--set", '<copy ran="yes" frozen="no"/>')
    host.virsh("metadata", domain.uuid, backup_job.NAMESPACE, *note)
    node, file = {"node-name": "blixard-vda"}, {"driver": "file", "filename": str(path)}
    qmp(host, domain, "blockdev-add", driver="qcow2", file=file, backing=disk, **node)
    address = {"type": "unix", "data": {"path": str(directory / "blixard-nbd")}}
    qmp(host, domain, "nbd-server-start", addr=address)
    job = {"job-id": "blixard-vda-kept.0", "device": disk, "target": "blixard-vda"}
    qmp(host, domain, "blockdev-backup", sync="none", **job)
    qmp(host, domain, "block-export-add", type="nbd", id="blixard-vda", name="vda", **node)
    await write_as_guest(host, domain, BLOCK, 1)

    await host.reopen()
    assert (await mirror.sync(host.backend)).root.incremental
    await assert_nothing_is_left(host, domain)
    await host.backend.destroy(domain.uuid)
    mirror.check(host, domain)


class _RandomWriter:
    """Writes to random places of a domain's disks, and knows their content."""

    def __init__(self, host: LibvirtHost, domain: Domain) -> None:
        self._host, self._domain, self._random = host, domain, random.Random(1)
        paths = (domain.overlay.path, domain.disks[0].path)
        self.disks = {path: bytearray(stopped_disk(host, path)) for path in paths}

    async def write(self, count: int) -> None:
        for _ in range(count):
            path, content = self._random.choice(list(self.disks.items()))
            offset = self._random.randrange(512, min(len(content), 40 * BLOCK), 512)
            length = min(self._random.randrange(512, 6 * BLOCK, 512), len(content) - offset)
            byte = self._random.choice([0, self._random.randrange(1, 256)])
            await write_as_guest(self._host, self._domain, offset, byte, length, path=path)
            content[offset : offset + length] = bytes([byte]) * length


@pytest.mark.long
@pytest.mark.parametrize("in_own_directory", [False, True])
async def test_copy_equals_its_checkpoint_under_random_writes(
    libvirt_host: LibvirtHost, in_own_directory: bool
) -> None:
    host = libvirt_host
    host.scratch_directory = host.root if in_own_directory else None
    await host.reopen()
    domain = await defined(host, running=False)
    guest, since = _RandomWriter(host, domain), ""
    copies = {path: bytearray(content) for path, content in guest.disks.items()}
    unread: dict[str, list[Extent]] = {path: [] for path in copies}
    await host.backend.start(domain.uuid)

    async def read(path: str, disk: DiskReader, *, is_interrupted: bool) -> None:
        unread[path] = extents.extents_to_read(unread[path], disk)
        await disk.keep_only(unread[path])
        for part in list(extents.split_for_reading(unread[path], 4 * BLOCK))[:: 1 + is_interrupted]:
            data = bytes(part.length) if part.zero else await disk.read(part.offset, part.length)
            await disk.release([part])
            copies[path][part.offset : part.offset + part.length] = data
            unread[path] = extents.subtract(unread[path], [part])
            await asyncio.sleep(0.02)  # lets the guest's writes fall between the reads

    await guest.write(6)
    for is_interrupted in (False, True, False, True, False):
        async with host.backend.checkpoint(domain.uuid, chain="kept", since=since) as export:
            expected, since = {path: bytes(c) for path, c in guest.disks.items()}, export.checkpoint
            readers = {domain.overlay.path: export.root, **export.volumes}
            await guest.write(1)
            await asyncio.gather(
                guest.write(6),
                *(read(*each, is_interrupted=is_interrupted) for each in readers.items()),
            )
        wrong = [
            (path, at // BLOCK)
            for path, content in expected.items()
            for at in range(0, len(content), BLOCK)
            if copies[path][at : at + BLOCK] != content[at : at + BLOCK]
        ]
        assert is_interrupted or wrong == []
