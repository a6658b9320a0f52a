"""What only QEMU does with volumes: ports run out, and guests keep their addresses."""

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
    made = tuple(
        Disk(name=f"v{at}", path=str(host.root / "volumes" / f"{at}.qcow2")) for at in range(count)
    )
    for disk in made:
        await host.backend.create_volume(disk.path, 1 << 20)
    return made


def with_disks(domain: Domain, *disks: Disk) -> Domain:
    return msgspec.structs.replace(domain, revision=domain.revision + 1, disks=disks)


async def test_a_guest_without_a_free_port_says_so_and_takes_the_rest_at_its_start(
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
    """The PCI address of each card and of the root disk, as the next boot has them."""
    root = ElementTree.fromstring(virsh("dumpxml", "--inactive", domain.uuid))
    found = {}
    for device in (*root.iterfind("devices/interface"), root.find("devices/disk")):
        assert device is not None
        address = device.find("address")
        assert address is not None
        found[device.tag] = f"{address.get('bus')}:{address.get('slot')}"
    return found


async def test_volumes_move_no_card_and_no_root_disk(libvirt_host: LibvirtHost):
    """A guest names its network interfaces by their addresses."""
    host = libvirt_host
    domain = host.domain()
    await host.backend.define(domain)
    before = addresses(domain)
    assert len(before) == 2
    await host.backend.define(with_disks(domain, *await volumes(host, 3)))
    assert addresses(domain) == before


async def test_a_guest_sees_a_volumes_name_and_whether_it_may_write(libvirt_host: LibvirtHost):
    host = libvirt_host
    (disk,) = await volumes(host, 1)
    long = msgspec.structs.replace(disk, name="a" * 63, read_only=True)
    domain = msgspec.structs.replace(host.domain(), disks=(long,))
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    told = virsh("qemu-monitor-command", domain.uuid, "--hmp", "info qtree")
    assert f'serial = "{"a" * 20}"' in told
    shown = virsh("qemu-monitor-command", domain.uuid, "--hmp", "info block")
    assert any("read-only" in line for line in shown.splitlines() if disk.path in line)
