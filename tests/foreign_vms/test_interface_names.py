"""An import keeps the names of a Linux guest's interfaces, or gives both names and the remedy."""

from __future__ import annotations

import pytest

from blixard.foreign_vms import conversion, detect, interface_names
from blixard.foreign_vms.machine import Machine
from blixard.model.machine_layout import merged

MAC = "52:54:00:00:00:0"
BRIDGE_ON_FIRST_PORT = """
<controller type='pci' index='1'><address type='pci' slot='2'/></controller>
<controller type='pci' index='2'><address type='pci' slot='2' function='1'/></controller>
<controller type='pci' index='3' model='pcie-to-pci-bridge'><address type='pci' bus='1'/>
</controller>
"""


def proxmox(chipset: str, *numbers: int) -> Machine:
    nics = "".join(f"net{number}: virtio={MAC}{number}\n" for number in numbers)
    return detect.read(f"machine: {chipset}\nvirtio0: local:root\n{nics}".encode())


def libvirt(chipset: str, address: str, controllers: str = "") -> Machine:
    xml = f"""<domain type='kvm'><memory>65536</memory><os><type machine='{chipset}'/></os>
    <devices><disk><source file='/root.img'/><target dev='vda'/></disk>{controllers}
    <interface><mac address='{MAC}0'/><model type='virtio'/><address type='pci' {address}/>
    </interface></devices></domain>"""
    return detect.read(xml.encode())


def reported(*names: str) -> Machine:
    by_mac = {f"{MAC}{number}": name for number, name in enumerate(names)}
    return interface_names.with_reported_names(proxmox("pc", *range(len(names))), by_mac)


@pytest.mark.parametrize(
    ("machine", "addresses", "change"),
    [
        (proxmox("pc", 0, 2), ["02:12.0", "02:14.0"], ""),
        (proxmox("q35", 0, 1), ["06:12.0", "06:13.0"], ""),
        (proxmox("q35", 0, 6), ["06:12.0", "06:13.0"], "2 enp6s19 instead of enp7s1"),
        (libvirt("pc", "slot='3'"), ["02:03.0"], ""),
        (libvirt("q35", "bus='7'"), ["07:00.0"], ""),
        (libvirt("q35", "slot='3'"), ["00:03.0"], ""),
        (libvirt("q35", "bus='2'", BRIDGE_ON_FIRST_PORT), ["03:00.0"], ""),
        (libvirt("q35", "bus='3' slot='1'", BRIDGE_ON_FIRST_PORT), ["02:01.0"], ""),
        (libvirt("q35", "bus='x'"), ["01:00.0"], "1 enp1s0 instead of its former name"),
        (reported("eth0", "ens19"), ["02:01.0", "02:13.0"], ""),
        (reported("ens31", "ens31"), ["02:1f.0", "02:01.0"], "2 ens1 instead of ens31"),
        (reported("ens192"), ["01:00.0"], f"MACAddress={MAC}0, Type=ether, [Link] and Name=ens192"),
    ],
)
def test_places_and_warnings(machine: Machine, addresses: list[str], change: str) -> None:
    spec = conversion.spec_for(machine, "db", ())
    layout = interface_names.layout_for(machine, spec)
    assert layout is not None and merged(layout) == layout
    assert list(layout.addresses.values()) == addresses
    warnings = interface_names.differences(machine, spec)
    assert [change in warning for warning in warnings] == [True] * bool(change)
