"""A reader that keeps a domain's disks, and a guest that writes to them, on either kind of host."""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Backend, Domain
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, CheckpointExport, DiskReader
from blixard.hypervisor.disks import extents
from blixard.hypervisor.fake import content
from tests.hypervisor.hosts import Host, LibvirtHost, qemu_io


async def scribble(
    host: Host, domain: Domain, offset: int, byte: int, length: int = 512, *, path: str = ""
) -> None:
    """Write as the guest would, without a flush; to a domain that is off, as any tool would."""
    path = path or domain.overlay.path
    if not isinstance(host, LibvirtHost):
        if byte:
            content.write(path, offset, bytes([byte]) * length)
        else:
            content.zero(path, offset, length)
        return
    command = f"write -P {byte} {offset} {length}" if byte else f"write -z -u {offset} {length}"
    seen = await host.backend.observe(domain.uuid)
    if seen is None or seen.state not in ACTIVE_STATES:
        await asyncio.to_thread(qemu_io, path, command)
        return
    root = ElementTree.fromstring(await asyncio.to_thread(host.virsh, "dumpxml", domain.uuid))
    (alias,) = root.iterfind(f"devices/disk/source[@file='{path}']/../alias")
    line = f'qemu-io -d /machine/peripheral/{alias.get("name")}/virtio-backend "{command}"'
    said = await asyncio.to_thread(host.virsh, "qemu-monitor-command", "--hmp", domain.uuid, line)
    assert "fail" not in said.lower(), said


def stopped_disk(host: Host, path: str) -> bytes:
    """All of a small disk that no guest has, read without the backend."""
    if not isinstance(host, LibvirtHost):
        disk = content.DiskContent(path)
        return disk.read(0, disk.size_bytes)
    with tempfile.NamedTemporaryFile() as raw:
        subprocess.run(("qemu-img", "convert", "-f", "qcow2", path, raw.name), check=True)
        return Path(raw.name).read_bytes()


def blocks(disk: DiskReader) -> list[int]:
    """The numbers of the blocks that a reading names."""
    return [
        offset // BLOCK_BYTES
        for extent in disk.extents
        for offset in range(extent.offset, extent.offset + extent.length, BLOCK_BYTES)
    ]


class Keeper:
    """Has small disks in memory, the root disk as '' and volumes by their files' names."""

    def __init__(self, domain: Domain, chain: str = "kept") -> None:
        self._uuid = domain.uuid
        self._image = Path(domain.overlay.base_path).read_bytes()
        self.chain = chain
        self.since = ""
        self.disks: dict[str, bytearray] = {}

    async def catch_up(self, backend: Backend) -> CheckpointExport:
        """Read what the next checkpoint names, and nothing else."""
        async with backend.checkpoint(self._uuid, chain=self.chain, since=self.since) as reading:
            volumes = {Path(path).name: disk for path, disk in reading.volumes.items()}
            self.disks = {
                name: await self._read(name, disk)
                for name, disk in {"": reading.root, **volumes}.items()
            }
        self.since = reading.checkpoint
        return reading

    def check(self, host: Host, domain: Domain) -> None:
        """What is kept is what the stopped disks hold."""
        paths = {"": domain.overlay.path} | {Path(d.path).name: d.path for d in domain.disks}
        assert self.disks.keys() == paths.keys()
        for name, path in paths.items():
            kept, real = self.disks[name], stopped_disk(host, path)
            assert len(kept) == len(real)
            starts = range(0, len(real), BLOCK_BYTES)
            assert [
                at for at in starts if kept[at : at + BLOCK_BYTES] != real[at : at + BLOCK_BYTES]
            ] == [], name

    async def _read(self, name: str, disk: DiskReader) -> bytearray:
        before = self.disks[name] if disk.incremental else b"" if name else self._image
        kept = bytearray(before).ljust(disk.size_bytes, b"\0")

        async def read(offset: int, length: int, zero: bool) -> None:
            kept[offset : offset + length] = (
                bytes(length) if zero else await disk.read(offset, length)
            )

        await asyncio.gather(*(read(*part) for part in extents.split_for_reading(disk.extents)))
        return kept
