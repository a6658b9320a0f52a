"""A device keeps its PCI address when other devices are added or removed."""

from __future__ import annotations

import asyncio
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, Domain, Nic
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.model.hardware import DiskBus, NicModel, Video
from blixard.model.machine_layout import (
    BusModel,
    MachineLayout,
    PciBus,
    merged,
    nic_key,
    root_ports,
)
from blixard.model.vm import Graphics
from tests.hypervisor.hosts import LibvirtHost, virsh
from tests.hypervisor.io_limits import change

A, B, C = (Nic(mac=f"52:54:00:bb:0a:0{number}") for number in range(3))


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


async def defined_layout(host: LibvirtHost, domain: Domain) -> MachineLayout:
    await host.backend.define(domain)
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None and observed.layout is not None
    assert not observed.changed
    assert merged(observed.layout) == observed.layout
    return observed.layout


@pytest.mark.libvirt
@pytest.mark.parametrize("graphics", Graphics)
async def test_changes_of_the_display_move_nothing(
    libvirt_host: LibvirtHost, graphics: Graphics
) -> None:
    vm = libvirt_host.domain(nics=(A,), graphics=graphics)
    before = await defined_layout(libvirt_host, vm)
    for changed in (
        replace(vm, graphics=Graphics.NONE, video=Video.NONE, nics=(C, B, A)),
        replace(vm, graphics=Graphics.VNC),
    ):
        after = await defined_layout(libvirt_host, changed)
        assert after.buses[: len(before.buses)] == before.buses
        assert list(after.buses) == sorted(after.buses, key=lambda bus: bus.address)
        for key in before.addresses.keys() & after.addresses.keys():
            assert after.addresses[key] == before.addresses[key], key
        before = after


@pytest.mark.libvirt
@pytest.mark.parametrize("bus", DiskBus)
async def test_a_volume_keeps_its_place_when_the_volumes_before_it_are_detached(
    libvirt_host: LibvirtHost, tmp_path: Path, bus: DiskBus
) -> None:
    def place() -> dict[str, str]:
        root = fromstring(virsh("dumpxml", vm.uuid))
        assert root.find("devices/controller[@model='pcie-to-pci-bridge']") is None
        return root.findall("devices/disk[serial='c']/address")[0].attrib

    disks = tuple(Disk(name=name, path=str(tmp_path / f"{name}.qcow2")) for name in "abc")
    vm = libvirt_host.domain(disks=disks, disk_bus=bus)
    await libvirt_host.backend.define(vm)
    before = place()
    await defined_layout(libvirt_host, replace(vm, disks=disks[2:]))
    assert place() == before


@pytest.mark.libvirt
async def test_a_partial_layout_is_completed(libvirt_host: LibvirtHost) -> None:
    bridges = PciBus("02:00.0", BusModel.PCIE_TO_PCI), PciBus("03:01.0", BusModel.PCI_BRIDGE)
    given = MachineLayout(
        buses=(*root_ports(2), *bridges),
        addresses={nic_key(A.mac): "04:12.0", nic_key(B.mac): "00:02.0"},
        machine="pc-q35-7.1",
    )
    vm = libvirt_host.domain(nics=(A, B, replace(C, model=NicModel.E1000)), layout=given)
    layout = await defined_layout(libvirt_host, vm)
    assert (layout.buses[:4], layout.machine) == (given.buses, given.machine)
    assert layout.addresses.items() > given.addresses.items()
    assert await defined_layout(libvirt_host, replace(vm, layout=layout)) == layout
    await libvirt_host.backend.start(vm.uuid)


@pytest.mark.libvirt
@pytest.mark.long
async def test_a_nic_is_hotplugged_at_its_known_address(
    libvirt_host: LibvirtHost,
) -> None:
    layout = MachineLayout(root_ports(12), {nic_key(A.mac): "0c:00.0"})
    vm = libvirt_host.domain(nics=(), layout=layout)
    await libvirt_host.backend.define(vm)
    await libvirt_host.backend.start(vm.uuid)
    await libvirt_host.wait_booted(vm)
    await change(libvirt_host, vm, IoLimits(), nics=(A,))
    assert await nic_buses(vm) == {A.mac: "0x0c"}
