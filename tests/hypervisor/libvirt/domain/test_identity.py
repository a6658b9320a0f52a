"""Real guests read their identifiers, and boot with Microsoft's 2023 certificates."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from uuid import uuid4

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.check import nvram_path
from blixard.hypervisor.secure_boot.enrolment import has_2023_certificates
from blixard.hypervisor.secure_boot.variable_store import DB, certificates
from blixard.model.hardware import DiskBus
from blixard.model.vm import Firmware
from tests.hypervisor.agent_guests import IMAGE
from tests.hypervisor.hosts import LibvirtHost, virsh
from tests.hypervisor.libvirt.domain.test_hardware import guest, shell, volumes
from tests.support.vm.identity import READ_GENERATION_ID, READ_SMBIOS, SMBIOS_SERIAL, SMBIOS_UUID

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(900)]

# Puts the test guest's kernel behind Debian's signed shim and GRUB. iomem=relaxed lets the guest
# read the firmware's memory, which holds the generation ID.
BUILD_SIGNED_DISK = """
apt-get -qq -o APT::Sandbox::User=root download shim-signed grub-efi-amd64-signed mtools
for package in *.deb; do dpkg-deb -x "$package" .; done
PATH=$PWD/usr/bin:$PATH
qemu-img convert -O raw "$1" tiny.raw
mkdir -p esp/EFI/BOOT esp/EFI/debian
mcopy -i tiny.raw@@1M ::vmlinuz ::initrd.gz esp
cp usr/lib/shim/shimx64.efi.signed esp/EFI/BOOT/BOOTX64.EFI
cp usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed esp/EFI/BOOT/grubx64.efi
echo 'linux /vmlinuz console=ttyS0 quiet no_timer_check iomem=relaxed; initrd /initrd.gz; boot' \
    >esp/EFI/debian/grub.cfg
mformat -C -T 131072 -i signed.raw
mcopy -s -i signed.raw esp/* ::
"""


@pytest.fixture(scope="module")
def signed_disk(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    directory = tmp_path_factory.mktemp("signed")
    subprocess.run(["sh", "-ec", BUILD_SIGNED_DISK, "sh", IMAGE], cwd=directory, check=True)
    return (directory / "signed.raw").read_bytes()


def uefi_guest(host: LibvirtHost, disk: bytes) -> Domain:
    domain, base = guest(host, firmware=Firmware.UEFI), host.root / "signed.raw"
    base.write_bytes(disk)
    overlay = replace(domain.overlay, base_path=str(base), base_format="raw", size_bytes=len(disk))
    return replace(domain, overlay=overlay, memory_mib=384)


@pytest.mark.parametrize("firmware", Firmware)
async def test_generation_id_changes_in_a_revert_and_survives_a_managed_save(
    libvirt_host: LibvirtHost, signed_disk: bytes, firmware: Firmware
) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    first, second = uuid4(), uuid4()
    domain = replace(
        uefi_guest(host, signed_disk) if firmware is Firmware.UEFI else guest(host),
        disk_bus=DiskBus.SATA,
        generation_uuid=str(first),
        smbios_uuid=SMBIOS_UUID,
        smbios_serial=SMBIOS_SERIAL,
    )
    await backend.define(domain)
    await backend.start(domain.uuid)
    assert await shell(host, domain, READ_SMBIOS) == f"{SMBIOS_UUID}\n{SMBIOS_SERIAL}\n".encode()
    assert await shell(host, domain, READ_GENERATION_ID) == first.bytes_le

    (volume,) = await volumes(host, 1)
    domain = replace(domain, disks=(replace(volume, bus=DiskBus.VIRTIO),), revision=2)
    await backend.define(domain)
    await backend.update(domain)
    read_serial = "until cat /sys/block/vda/serial; do sleep 0.2; done"
    assert await shell(host, domain, read_serial) == volume.name.encode()

    await backend.snapshot_create(domain.uuid, "one", "")
    await backend.snapshot_revert(domain.uuid, "one", generation_uuid=str(second))
    assert await shell(host, domain, READ_GENERATION_ID) == second.bytes_le
    await asyncio.to_thread(virsh, "managedsave", domain.name)
    await backend.start(domain.uuid)
    assert await shell(host, domain, READ_GENERATION_ID) == second.bytes_le


async def test_secure_boot_guest_boots_with_the_2023_certificates(
    libvirt_host: LibvirtHost, signed_disk: bytes
) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    domain = replace(uefi_guest(host, signed_disk), secure_boot=True)
    await backend.define(domain)
    await backend.start(domain.uuid)
    assert b"Secure boot enabled" in await shell(host, domain, "dmesg")
    await backend.destroy(domain.uuid)
    path = Path(nvram_path(domain))
    store = path.read_bytes()
    assert has_2023_certificates(store)

    # Debian's shim has a signature from each CA. Replace the 2011 CA to test the other signature.
    (old,) = (der for der in certificates(store, DB) if b"UEFI CA 2011" in der)
    path.write_bytes(store.replace(old, bytes(len(old))))
    await backend.start(domain.uuid)
    assert b"Secure boot enabled" in await shell(host, domain, "dmesg")
