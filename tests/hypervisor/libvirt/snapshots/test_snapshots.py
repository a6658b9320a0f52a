"""Snapshots on a real libvirt: memory, several disks, a full disk, firmware."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Disk, Domain, DomainState
from blixard.hypervisor.disks import saved_memory
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import DiskBus
from blixard.model.vm import Firmware
from tests.hypervisor.hosts import BASE_BYTES, TIMEOUT_SECONDS, LibvirtHost, qemu_io, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

replace = msgspec.structs.replace


@pytest.fixture
def host(libvirt_host: LibvirtHost) -> LibvirtHost:
    return libvirt_host


def counting_boot_sector() -> bytes:
    """Build a guest that keeps a letter in memory and prints the next one for each key."""
    code = bytearray(b"\xfb\xc6\x06\x00\x7ea")  # sti; mov byte [0x7e00], 'a'
    for character in b"ready":
        code += bytes((0xBA, 0xF8, 0x03, 0xB0, character, 0xEE))  # out 0x3f8, character
    loop = len(code)
    code += b"\xf4"  # hlt, until the timer interrupt
    poll = len(code)
    code += b"\xba\xfd\x03\xec\xa8\x01"  # in al, 0x3fd (line status); test al, 1 (data ready)
    answer = b"\xba\xf8\x03\xec\xa0\x00\x7e\xee\xfe\x06\x00\x7e"  # in; mov al, [0x7e00]; out; inc
    code += bytes((0x74, len(answer) + 2)) + answer  # jz past the answer
    code += bytes((0xEB, (poll - len(code) - 2) & 0xFF))
    code += bytes((0xEB, (loop - len(code) - 2) & 0xFF))
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


async def type_and_read(host: LibvirtHost, domain: Domain, count: int) -> bytes:
    """Type `count` keys, and return the guest's answers."""
    stream = await host.backend.console(domain.uuid)
    seen = b""
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            for _ in range(count):
                await stream.write(b"x")
                wanted = len(seen) + 1
                while len(seen) < wanted:
                    seen += await stream.read()
    finally:
        await stream.close()
    return seen


async def test_revert_restores_the_guests_memory(host: LibvirtHost):
    base = host.root / "counting.img"
    base.write_bytes(counting_boot_sector().ljust(BASE_BYTES, b"\0"))
    domain = host.domain()
    domain = replace(domain, overlay=replace(domain.overlay, base_path=str(base)))
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    assert await type_and_read(host, domain, 3) == b"abc"
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    assert await type_and_read(host, domain, 2) == b"de"
    await host.backend.snapshot_revert(domain.uuid, "s1")
    assert await type_and_read(host, domain, 3) == b"def"
    await host.backend.destroy(domain.uuid)
    await host.backend.snapshot_revert(domain.uuid, "s1")
    assert await type_and_read(host, domain, 1) == b"d"


def add_disk_externally(domain: Domain) -> None:
    """Add a disk to the persistent definition outside the backend."""
    root = ElementTree.fromstring(virsh("dumpxml", "--inactive", domain.uuid))
    devices = root.find("devices")
    assert devices is not None
    disk = ElementTree.SubElement(devices, "disk", type="file", device="disk")
    ElementTree.SubElement(disk, "driver", name="qemu", type="qcow2")
    ElementTree.SubElement(disk, "source", file=f"{domain.directory}/data.qcow2")
    ElementTree.SubElement(disk, "target", dev="vdc", bus="virtio")
    path = Path(domain.directory) / "changed.xml"
    path.write_text(ElementTree.tostring(root, encoding="unicode"))
    virsh("define", str(path))


@pytest.mark.parametrize("running", [True, False])
async def test_revert_restores_every_writable_disk(host: LibvirtHost, running: bool):
    domain = host.domain()
    await host.backend.define(domain)
    data = f"{domain.directory}/data.qcow2"
    subprocess.run(("qemu-img", "create", "-q", "-f", "qcow2", data, "1M"), check=True)
    qemu_io(data, "write -P 0x6f 0 512")
    host.write_disk(domain, b"old")
    add_disk_externally(domain)
    if running:
        await host.backend.start(domain.uuid)
        await host.wait_booted(domain)
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    await host.backend.destroy(domain.uuid)
    qemu_io(data, "write -P 0x6e 0 512")
    host.write_disk(domain, b"new")
    await host.backend.snapshot_revert(domain.uuid, "s1")
    await host.backend.destroy(domain.uuid)
    assert host.read_disk(domain, 3) == b"old"
    assert "6f 6f" in qemu_io(data, "read -v 0 16")


def internal_snapshots(domain: Domain) -> int:
    header = read_header(Path(domain.overlay.path))
    assert header is not None
    return header.snapshots


@pytest.mark.long
async def test_interrupted_uefi_snapshot_is_retaken_and_deleted_from_the_disk(host: LibvirtHost):
    domain = host.domain(firmware=Firmware.UEFI, memory_mib=128)
    await host.backend.define(domain)
    for _ in ("stopped", "running"):
        await host.backend.snapshot_create(domain.uuid, "s1", "")
        virsh("snapshot-delete", "--metadata", domain.uuid, "s1")  # as before the last step
        await host.backend.snapshot_create(domain.uuid, "s1", "")
        assert internal_snapshots(domain) == 1
        await host.backend.snapshot_delete(domain.uuid, "s1")
        assert internal_snapshots(domain) == 0
        await host.backend.start(domain.uuid)


@pytest.mark.long
async def test_failed_uefi_snapshot_leaves_nothing_behind(host: LibvirtHost):
    volume = Disk(name="data", path=str(host.root / "data.qcow2"))
    await host.backend.create_volume(volume.path, 2**20)
    domain = host.domain(firmware=Firmware.UEFI, disks=(volume,))
    await host.backend.define(domain)
    Path(volume.path).unlink()
    with pytest.raises(BlixardError):
        await host.backend.snapshot_create(domain.uuid, "s1", "")
    assert (internal_snapshots(domain), VmFiles(Path(domain.directory)).snapshot_states()) == (
        0,
        [],
    )


@pytest.mark.long
async def test_failed_revert_keeps_the_current_uefi_variables(host: LibvirtHost):
    domain = host.domain(firmware=Firmware.UEFI)
    await host.backend.define(domain)
    variables = VmFiles(Path(domain.directory)).nvram
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    variables.write_bytes(b"current")
    subprocess.run(("qemu-img", "snapshot", "-d", "s1", domain.overlay.path), check=True)
    with pytest.raises(BlixardError):
        await host.backend.snapshot_revert(domain.uuid, "s1")
    assert variables.read_bytes() == b"current"


@pytest.fixture
def small_disk(host: LibvirtHost) -> Iterator[Path]:
    """A 4 MiB file system that holds the host's new domains."""
    path = host.root / "small"
    path.mkdir()
    mount = ("mount", "-t", "tmpfs", "-o", "size=4m,mode=0711", "bxtest", str(path))
    if subprocess.run(mount, capture_output=True, check=False).returncode != 0:
        pytest.skip("this process may not mount a tmpfs")
    original_root, host.root = host.root, path
    yield path
    host.root = original_root
    for domain in host._domains.values():
        if domain.uuid in virsh("list", "--uuid"):
            virsh("destroy", domain.uuid)
        virsh("undefine", "--snapshots-metadata", domain.uuid)
    subprocess.run(("umount", str(path)), check=True)


@pytest.mark.parametrize("checks_space", [True, False])
async def test_a_full_disk_fails_the_snapshot_and_not_the_guest(
    host: LibvirtHost, small_disk: Path, monkeypatch: pytest.MonkeyPatch, checks_space: bool
):
    if not checks_space:  # as if the disk had filled up after the check
        monkeypatch.setattr(
            "blixard.hypervisor.libvirt.snapshots.operations._check_space", lambda domain: None
        )
    domain = host.domain(memory_mib=64)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    filler = small_disk / "filler"
    with filler.open("wb", buffering=0) as file, pytest.raises(OSError, match="No space"):
        while True:
            file.write(bytes(4096))
    before = await host.backend.observe(domain.uuid)
    for state in (DomainState.RUNNING, DomainState.STOPPED):
        with pytest.raises(BlixardError) as caught:
            await host.backend.snapshot_create(domain.uuid, "s1", "")
        assert caught.value.code is Code.RESOURCE_EXHAUSTED, str(caught.value)
        found = await host.backend.observe(domain.uuid)
        assert found is not None
        assert found.state is state
        assert await host.backend.snapshots(domain.uuid) == ()
        if state is DomainState.RUNNING:
            assert found == before
            await host.backend.destroy(domain.uuid)
    checked = ("qemu-img", "check", "-q", domain.overlay.path)
    assert subprocess.run(checked, check=False).returncode == 0
    filler.unlink()
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    assert [snapshot.name for snapshot in await host.backend.snapshots(domain.uuid)] == ["s1"]


@pytest.mark.parametrize(
    ("running", "keeps_snapshot", "bus"),
    [(True, False, DiskBus.VIRTIO), (True, True, DiskBus.SATA), (False, True, DiskBus.VIRTIO)],
)
async def test_saved_memory_is_not_readable_in_a_grown_disk(
    host: LibvirtHost, running: bool, keeps_snapshot: bool, bus: DiskBus
):
    domain = host.domain(disk_bus=bus)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    await host.backend.snapshot_revert(domain.uuid, "s1")
    if not keeps_snapshot:
        await host.backend.snapshot_delete(domain.uuid, "s1")
    if not running:
        await host.backend.destroy(domain.uuid)
    assert saved_memory.erase_commands(Path(domain.overlay.path)), (
        "the revert left saved memory in the disk"
    )
    await host.backend.grow_disk(domain.uuid, 2**30)
    await host.backend.destroy(domain.uuid)
    assert "failed" not in qemu_io(domain.overlay.path, "read -P 0 512M 64M")
    if keeps_snapshot:
        await host.backend.snapshot_revert(domain.uuid, "s1")
        seen = await host.backend.observe(domain.uuid)
        assert seen is not None
        assert seen.state is DomainState.RUNNING, "the snapshot still has its memory"
