"""The order in which a guest tries its root disk, its CD-ROM and the network."""

from __future__ import annotations

import asyncio
import re
from io import BytesIO
from pathlib import Path

import msgspec
import pytest
from pycdlib import PyCdlib

from blixard.hypervisor.contract.backend import Cdrom, GuestPlatform, Nic, Overlay
from blixard.model.hardware import BootDevice
from blixard.model.vm import Graphics
from tests.hypervisor.hosts import READY, LibvirtHost, boot_sector
from tests.support.waiting import wait_until

pytestmark = pytest.mark.libvirt


def bootable_disc(path: Path) -> Cdrom:
    """Write an ISO 9660 image whose El Torito boot record holds the test guest."""
    iso, code = PyCdlib(), boot_sector(heeds_power_button=True).ljust(2048, b"\0")
    iso.new(interchange_level=3)
    iso.add_fp(BytesIO(code), len(code), "/BOOT.;1")
    iso.add_eltorito("/BOOT.;1")
    with path.open("wb") as file:
        iso.write_fp(file)
    iso.close()
    path.chmod(0o444)
    return Cdrom(path=str(path))


async def test_guest_boots_from_the_cdrom_if_the_root_disk_is_not_bootable(
    libvirt_host: LibvirtHost,
):
    host = libvirt_host
    empty = host.root / "empty.img"
    empty.write_bytes(b"")
    empty.chmod(0o444)
    domain = host.domain(cdrom=bootable_disc(host.root / "boot.iso"))
    overlay: Overlay = msgspec.structs.replace(domain.overlay, base_path=str(empty))
    domain = msgspec.structs.replace(domain, overlay=overlay)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)


async def test_a_root_disk_that_boots_comes_first(libvirt_host: LibvirtHost):
    host = libvirt_host
    disc = host.root / "other.iso"
    disc.write_bytes(b"\0" * 64 * 1024)
    disc.chmod(0o444)
    domain = host.domain(cdrom=Cdrom(path=str(disc)))
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)


async def test_guest_keeps_its_boot_order_and_cpu_model_while_its_disc_changes(
    libvirt_host: LibvirtHost,
):
    host = libvirt_host
    offer = (await host.backend.facts()).offer
    assert offer and "Nehalem" in (offer.cpu_models or ())
    disc = bootable_disc(host.root / "boot.iso")
    domain = host.domain(cdrom=disc, boot_order=(BootDevice.CDROM,), cpu_model="Nehalem")
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    changed = msgspec.structs.replace(
        domain,
        cdrom=None,
        boot_order=(BootDevice.DISK,),
        cpu_model="",
        revision=domain.revision + 1,
    )
    await host.backend.define(changed)
    await host.backend.update(changed)
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None
    assert (observed.running_revision, observed.cpu_model) == (changed.revision, "Nehalem")


@pytest.mark.long
async def test_network_boot_gets_an_address_although_the_baseline_has_no_roms(
    libvirt_host: LibvirtHost,
):
    host = libvirt_host
    domain = host.domain(
        boot_order=(BootDevice.NETWORK,),
        nics=(Nic(mac="52:54:00:00:00:01"),),
        graphics=Graphics.VNC,
        platform=GuestPlatform(number=1, machine="pc-q35-7.2", cpu=None, nic_boot_roms=False),
    )
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)

    def screen() -> bytes:
        cells = host.virsh("qemu-monitor-command", "--hmp", domain.uuid, "xp /2000hx 0xb8000")
        return bytes.fromhex("".join(re.findall(r" 0x..(..)", cells)))

    await asyncio.to_thread(
        wait_until,
        lambda: b"net0: 10.0.2.15" in screen(),
        "iPXE shows its address",
        120,
        poll_seconds=1,
    )
    assert READY not in Path(domain.console_log).read_bytes(), "the disk is not in the boot order"
