"""Helpers that write to a domain's disks and mirror them from checkpoints, on either backend."""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Backend, Domain
from blixard.hypervisor.contract.checkpoints import (
    BLOCK_BYTES,
    CheckpointExport,
    DiskReader,
    Extent,
)
from blixard.hypervisor.disks import extents
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.rbd_names import is_rbd
from tests.hypervisor.hosts import Host, LibvirtHost, qemu_io


async def write_as_guest(
    host: Host, domain: Domain, offset: int, byte: int, length: int = 512, *, path: str = ""
) -> None:
    """Write as the guest would, without a flush. A stopped domain's file is written directly."""
    path = path or domain.overlay.path
    if not isinstance(host, LibvirtHost):
        if byte:
            content.write(path, offset, bytes([byte]) * length)
        else:
            content.zero(path, offset, length)
        return
    command = f"write -P {byte} {offset} {length}" if byte else f"write -z -u {offset} {length}"
    observation = await host.backend.observe(domain.uuid)
    if observation is None or observation.state not in ACTIVE_STATES:
        await asyncio.to_thread(qemu_io, path, command)
        return
    root = ElementTree.fromstring(await asyncio.to_thread(host.virsh, "dumpxml", domain.uuid))
    source = f"@name='{path.removeprefix('rbd:')}'" if is_rbd(path) else f"@file='{path}'"
    (alias,) = root.iterfind(f"devices/disk/source[{source}]/../alias")
    line = f'qemu-io -d /machine/peripheral/{alias.get("name")}/virtio-backend "{command}"'
    output = await asyncio.to_thread(host.virsh, "qemu-monitor-command", "--hmp", domain.uuid, line)
    assert "fail" not in output.lower(), output


def stopped_disk(host: Host, path: str) -> bytes:
    """Read all of a small, unused disk without going through the backend."""
    if not isinstance(host, LibvirtHost):
        disk = content.DiskContent(path)
        return disk.read(0, disk.size_bytes)
    with tempfile.NamedTemporaryFile() as raw:
        subprocess.run(("qemu-img", "convert", "-f", "qcow2", path, raw.name), check=True)
        return Path(raw.name).read_bytes()


def blocks(disk: DiskReader) -> list[int]:
    """Return the numbers of the blocks that a checkpoint export lists."""
    return [
        offset // BLOCK_BYTES
        for extent in disk.extents
        for offset in range(extent.offset, extent.offset + extent.length, BLOCK_BYTES)
    ]


class CheckpointMirror:
    """An in-memory copy of a domain's disks, keyed by file name ('' for the root disk)."""

    def __init__(self, domain: Domain, chain: str = "kept") -> None:
        self._uuid = domain.uuid
        self._image = Path(domain.overlay.base_path).read_bytes()
        self.chain = chain
        self.since = ""
        self.disks: dict[str, bytearray] = {}

    async def sync(self, backend: Backend) -> CheckpointExport:
        """Take a checkpoint and read only the extents that it lists."""
        async with backend.checkpoint(self._uuid, chain=self.chain, since=self.since) as export:
            volumes = {Path(path).name: disk for path, disk in export.volumes.items()}
            self.disks = {
                name: await self._read(name, disk)
                for name, disk in {"": export.root, **volumes}.items()
            }
        self.since = export.checkpoint
        return export

    def check(self, host: Host, domain: Domain) -> None:
        """Assert that the mirror equals the disks of the stopped domain."""
        paths = {"": domain.overlay.path} | {Path(d.path).name: d.path for d in domain.disks}
        assert self.disks.keys() == paths.keys()
        for name, path in paths.items():
            mirrored, actual = self.disks[name], stopped_disk(host, path)
            assert len(mirrored) == len(actual)
            starts = range(0, len(actual), BLOCK_BYTES)
            assert [
                at
                for at in starts
                if mirrored[at : at + BLOCK_BYTES] != actual[at : at + BLOCK_BYTES]
            ] == [], name

    async def _read(self, name: str, disk: DiskReader) -> bytearray:
        before = self.disks[name] if disk.incremental else b"" if name else self._image
        mirrored = bytearray(before).ljust(disk.size_bytes, b"\0")

        async def read(offset: int, length: int, zero: bool) -> None:
            mirrored[offset : offset + length] = (
                bytes(length) if zero else await disk.read(offset, length)
            )
            await disk.release([Extent(offset, length, zero)])

        await disk.keep_only(disk.extents)
        await asyncio.gather(*(read(*part) for part in extents.split_for_reading(disk.extents)))
        return mirrored
