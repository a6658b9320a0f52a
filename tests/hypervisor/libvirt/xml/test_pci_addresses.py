"""A device keeps its PCI address when other devices are added or removed."""

from __future__ import annotations

import asyncio
from xml.etree.ElementTree import Element, fromstring

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.libvirt.pci_addresses import copy_addresses
from blixard.model.vm import Graphics
from tests.hypervisor.hosts import LibvirtHost, virsh

A, B, C = (Nic(mac=f"52:54:00:bb:0a:0{number}") for number in range(3))


def domain(**buses: int) -> Element:
    """Build a domain from NICs, named by the last MAC digit, and their buses (0 for none)."""
    interfaces = "".join(
        f"<interface><mac address='52:54:00:00:00:0{name[-1]}'/>"
        + (f"<address type='pci' bus='{bus:#04x}' slot='0x00'/>" if bus else "")
        + "</interface>"
        for name, bus in buses.items()
    )
    return fromstring(f"<domain><devices>{interfaces}</devices></domain>")


def buses(root: Element) -> dict[str, int]:
    found = {}
    for interface in root.iterfind("devices/interface"):
        mac, address = interface.find("mac"), interface.find("address")
        assert mac is not None
        name = f"c{mac.get('address', '')[-1]}"
        found[name] = 0 if address is None else int(address.get("bus", "0"), 16)
    return found


def test_known_addresses_are_kept_and_new_devices_are_left_to_libvirt() -> None:
    new = domain(c1=0, c2=0, c3=0)
    assert copy_addresses(new, domain(c2=9), domain(c1=9, c2=2, c3=3))
    assert buses(new) == {"c1": 0, "c2": 9, "c3": 3}, (
        "the running guest's addresses take precedence"
    )
    ports = [int(port.get("index", "")) for port in new.iterfind("devices/controller")]
    assert ports == list(range(1, 10)), "there are enough ports for the addresses"


def test_device_that_conflicts_with_a_known_address_is_reassigned() -> None:
    new = domain(c1=7, c2=2)
    assert copy_addresses(new, domain(c2=7))
    assert buses(new) == {"c1": 0, "c2": 7}
    assert not copy_addresses(new, domain(c2=7)), "a second call changes nothing"


async def nic_buses(domain: Domain, *flags: str) -> dict[str, str]:
    root = fromstring(await asyncio.to_thread(virsh, "dumpxml", *flags, domain.uuid))
    found = {}
    for interface in root.iterfind("devices/interface"):
        mac, address = interface.find("mac"), interface.find("address")
        assert mac is not None and address is not None
        found[mac.get("address", "")] = address.get("bus", "")
    return found


@pytest.mark.libvirt
async def test_hotplugged_nic_keeps_its_address_after_a_reboot(
    libvirt_host: LibvirtHost,
) -> None:
    backend, vm = libvirt_host.backend, libvirt_host.domain(nics=(A,))
    await backend.define(vm)
    await backend.start(vm.uuid)
    await libvirt_host.wait_booted(vm)
    vm = replace(vm, nics=(C, B, A), revision=2)
    await backend.define(vm)
    await backend.update(vm)
    before = await nic_buses(vm)
    assert len(before) == 3
    assert await nic_buses(vm, "--inactive") == before
    await backend.destroy(vm.uuid)
    vm = replace(vm, nics=(B, A), revision=3, vcpus=2, graphics=Graphics.VNC)
    await backend.define(vm)
    await backend.start(vm.uuid)
    assert await nic_buses(vm) == {nic.mac: before[nic.mac] for nic in vm.nics}
    await backend.destroy(vm.uuid)
    await backend.define(replace(vm, revision=4, graphics=Graphics.NONE))
    await backend.start(vm.uuid)
