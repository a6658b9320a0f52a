"""A guest boots from its CD-ROM only if its root disk is not bootable."""

from __future__ import annotations

from io import BytesIO
from pathlib import Path

import msgspec
import pytest
from pycdlib import PyCdlib

from blixard.hypervisor.contract.backend import Cdrom, Overlay
from tests.hypervisor.hosts import BASE_BYTES, LibvirtHost, boot_sector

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
    empty.write_bytes(b"\0" * BASE_BYTES)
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
