"""A device stays where it is on the PCI bus, whatever comes and goes beside it."""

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
    """Cards by the last digit of their MAC, each with its bus; 0 for none."""
    cards = "".join(
        f"<interface><mac address='52:54:00:00:00:0{name[-1]}'/>"
        + (f"<address type='pci' bus='{bus:#04x}' slot='0x00'/>" if bus else "")
        + "</interface>"
        for name, bus in buses.items()
    )
    return fromstring(f"<domain><devices>{cards}</devices></domain>")


def buses(root: Element) -> dict[str, int]:
    found = {}
    for card in root.iterfind("devices/interface"):
        mac, address = card.find("mac"), card.find("address")
        assert mac is not None
        name = f"c{mac.get('address', '')[-1]}"
        found[name] = 0 if address is None else int(address.get("bus", "0"), 16)
    return found


def test_known_places_are_kept_and_new_devices_are_left_to_libvirt() -> None:
    new = domain(c1=0, c2=0, c3=0)
    assert copy_addresses(new, domain(c2=9), domain(c1=9, c2=2, c3=3))
    assert buses(new) == {"c1": 0, "c2": 9, "c3": 3}, "the running guest's come first"
    ports = [int(port.get("index", "")) for port in new.iterfind("devices/controller")]
    assert ports == list(range(1, 10)), "as many as the places need"


def test_who_is_in_the_way_of_a_known_place_gets_another() -> None:
    new = domain(c1=7, c2=2)
    assert copy_addresses(new, domain(c2=7))
    assert buses(new) == {"c1": 0, "c2": 7}
    assert not copy_addresses(new, domain(c2=7)), "and then nothing is left to do"


async def on_bus(domain: Domain, *flags: str) -> dict[str, str]:
    root = fromstring(await asyncio.to_thread(virsh, "dumpxml", *flags, domain.uuid))
    found = {}
    for card in root.iterfind("devices/interface"):
        mac, address = card.find("mac"), card.find("address")
        assert mac is not None and address is not None
        found[mac.get("address", "")] = address.get("bus", "")
    return found


@pytest.mark.libvirt
async def test_a_card_that_was_plugged_in_is_there_after_the_next_boot(
    libvirt_host: LibvirtHost,
) -> None:
    backend, vm = libvirt_host.backend, libvirt_host.domain(nics=(A,))
    await backend.define(vm)
    await backend.start(vm.uuid)
    await libvirt_host.booted(vm)
    vm = replace(vm, nics=(C, B, A), revision=2)
    await backend.define(vm)
    await backend.update(vm)
    before = await on_bus(vm)
    assert len(before) == 3
    assert await on_bus(vm, "--inactive") == before
    await backend.destroy(vm.uuid)
    vm = replace(vm, nics=(B, A), revision=3, vcpus=2, graphics=Graphics.VNC)
    await backend.define(vm)
    await backend.start(vm.uuid)
    assert await on_bus(vm) == {nic.mac: before[nic.mac] for nic in vm.nics}
    await backend.destroy(vm.uuid)
    await backend.define(replace(vm, revision=4, graphics=Graphics.NONE))
    await backend.start(vm.uuid)
