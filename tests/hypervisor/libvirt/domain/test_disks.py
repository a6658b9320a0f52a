"""Volumes on real QEMU: PCI ports run out, and devices keep their PCI addresses."""

from __future__ import annotations

from xml.etree import ElementTree

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Disk, Domain
from blixard.hypervisor.libvirt.xml.pci_ports import SPARE_PORTS
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import LibvirtHost, virsh

pytestmark = pytest.mark.libvirt


async def volumes(host: LibvirtHost, count: int) -> tuple[Disk, ...]:
    disks = tuple(
        Disk(name=f"v{at}", path=str(host.root / "volumes" / f"{at}.qcow2")) for at in range(count)
    )
    for disk in disks:
        await host.backend.create_volume(disk.path, 1 << 20)
    return disks


def with_disks(domain: Domain, *disks: Disk) -> Domain:
    return msgspec.structs.replace(domain, revision=domain.revision + 1, disks=disks)


async def test_lack_of_free_ports_is_reported_and_the_volume_is_attached_at_the_next_start(
    libvirt_host: LibvirtHost,
):
    host = libvirt_host
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    disks = await volumes(host, SPARE_PORTS + 1)
    domain = with_disks(domain, *disks)
    await host.backend.define(domain)
    with pytest.raises(BlixardError, match=f"volume v{SPARE_PORTS}") as caught:
        await host.backend.update(domain)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await host.live_disks(domain) == [disk.path for disk in disks[:SPARE_PORTS]]
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert await host.live_disks(domain) == [disk.path for disk in disks]


def addresses(domain: Domain) -> dict[str, str]:
    """Return the PCI addresses of the NIC and the root disk in the persistent definition."""
    root = ElementTree.fromstring(virsh("dumpxml", "--inactive", domain.uuid))
    found = {}
    for device in (*root.iterfind("devices/interface"), root.find("devices/disk")):
        assert device is not None
        address = device.find("address")
        assert address is not None
        found[device.tag] = f"{address.get('bus')}:{address.get('slot')}"
    return found


async def test_volumes_do_not_change_the_pci_addresses_of_nics_or_the_root_disk(
    libvirt_host: LibvirtHost,
):
    """A guest names its network interfaces by their addresses."""
    host = libvirt_host
    domain = host.domain()
    await host.backend.define(domain)
    before = addresses(domain)
    assert len(before) == 2
    await host.backend.define(with_disks(domain, *await volumes(host, 3)))
    assert addresses(domain) == before


async def test_guest_sees_a_volumes_serial_number_and_read_only_flag(libvirt_host: LibvirtHost):
    host = libvirt_host
    (disk,) = await volumes(host, 1)
    long = msgspec.structs.replace(disk, name="a" * 63, read_only=True)
    domain = msgspec.structs.replace(host.domain(), disks=(long,))
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    device_tree = virsh("qemu-monitor-command", domain.uuid, "--hmp", "info qtree")
    assert f'serial = "{"a" * 20}"' in device_tree
    block_info = virsh("qemu-monitor-command", domain.uuid, "--hmp", "info block")
    assert any("read-only" in line for line in block_info.splitlines() if disk.path in line)
