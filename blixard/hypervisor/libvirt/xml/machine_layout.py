"""Reads and writes a machine layout in domain XML. No I/O.

Source: https://libvirt.org/pci-addresses.html. libvirt assigns every address that a definition
omits, in its own order.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from xml.etree.ElementTree import Element, SubElement

from msgspec.structs import replace

from blixard.hypervisor.libvirt.xml import disks as disks_xml
from blixard.hypervisor.libvirt.xml.drift import hardware_summary
from blixard.hypervisor.libvirt.xml.hardware import add_sata_controllers, set_disk_target
from blixard.hypervisor.libvirt.xml.host_devices import stable_names
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.model.hardware import DiskBus
from blixard.model.machine_layout import (
    VIDEO_KEY,
    VIDEO_SLOT,
    BusModel,
    MachineLayout,
    PciAddress,
    PciBus,
    merged,
    nic_key,
    volume_key,
    with_root_ports,
)

_CONTROLLERS = {"virtio-serial", "usb", "scsi"}
_BUS_MODELS = {model.value: model for model in BusModel}
_ROOT_PORTS = "devices/controller[@model='pcie-root-port']"
_CONVENTIONAL_PCI_MODELS = {"e1000", "rtl8139", "vmxnet3"}
"""NIC models that libvirt treats as conventional PCI and not PCI Express."""


def read_layout(root: Element) -> MachineLayout:
    """Return the buses, addresses and targets of a definition."""
    controllers = _pci_controllers(root)
    buses: list[PciBus] = []
    while (controller := controllers.get(len(buses) + 1)) is not None:
        address, model = _address(controller), _BUS_MODELS.get(controller.get("model", ""))
        if address is None or model is None:
            break
        buses.append(PciBus(str(address), model))
    return MachineLayout(
        buses=tuple(buses),
        addresses={key: str(at) for key, device in _devices(root) if (at := _address(device))},
        targets={name: disks_xml.target(disk) for name, disk in _volumes(root).items()},
    )


def apply_layouts(root: Element, *known: MachineLayout) -> None:
    """Put each device where the first of the `known` layouts has it, unless that place is taken.

    libvirt places the remaining devices.
    """
    if not any(layout.buses or layout.addresses or layout.targets for layout in known):
        return
    parent = root.find("devices")
    assert parent is not None, "a domain has devices"
    if parent.find("controller[@type='virtio-serial']") is None:
        # libvirt would add the guest agent's controller on the first free port.
        SubElement(parent, "controller", type="virtio-serial", index="0")
    devices, volumes = dict(_devices(root)), _volumes(root)
    present = (
        replace(
            layout,
            addresses={key: at for key, at in layout.addresses.items() if key in devices},
            targets={name: at for name, at in layout.targets.items() if name in volumes},
        )
        for layout in known
    )
    new_card = MachineLayout(addresses={VIDEO_KEY: str(PciAddress(0, VIDEO_SLOT))})
    layout = with_root_ports(merged(*present, new_card), len(root.findall(_ROOT_PORTS)))
    controllers = _pci_controllers(root)
    for index, bus in enumerate(layout.buses, start=1):
        if index in controllers:
            parent.remove(controllers[index])
        added = SubElement(
            parent, "controller", type="pci", index=str(index), model=bus.model.value
        )
        set_address(added, PciAddress.parse(bus.address))
    for key, device in devices.items():
        address = layout.addresses.get(key)
        set_address(device, PciAddress.parse(address) if address else None)
    _set_targets(root, layout.targets)
    add_sata_controllers(parent)


def place_hotplugged_nic(nic: Element, live: Element, planned: MachineLayout) -> None:
    """Give a NIC its address in `planned`, if the running guest has that place free.

    A NIC that must be unplugged to change its network then returns under the same name.
    """
    key = _key(nic)
    if key in planned.addresses:
        wanted = MachineLayout(addresses={key: planned.addresses[key]})
        if text := merged(read_layout(live), wanted).addresses.get(key):
            address = PciAddress.parse(text)
            # The root bus has no hot-plug, and a layout omits devices that Blixard has not added.
            if address.bus and address not in map(_address, live.iterfind("devices/*")):
                set_address(nic, address)
    assign_root_port(nic, live)


def assign_root_port(nic: Element, domain: Element) -> None:
    """Assign the first free root port to a conventional PCI NIC that has no address.

    Without an address, libvirt would put the NIC on a PCI bridge, and hot-plugging fails in a guest
    that has no bridge.
    """
    model = nic.find("model")
    if model is None or model.get("type") not in _CONVENTIONAL_PCI_MODELS or _address(nic):
        return
    used = {address.bus for address in map(_address, domain.iterfind("devices/*")) if address}
    if free := {int(port.get("index", "0")) for port in domain.iterfind(_ROOT_PORTS)} - used:
        set_address(nic, PciAddress(min(free)))


def set_address(device: Element, address: PciAddress | None) -> None:
    """Replace or remove a device's PCI address."""
    for old in device.findall("address[@type='pci']"):
        device.remove(old)
    if address is not None:
        numbers = {name: hex(number) for name, number in address._asdict().items()}
        SubElement(device, "address", {"type": "pci", **numbers})


def _set_targets(root: Element, targets: Mapping[str, str]) -> None:
    summary = hardware_summary(root)["disks"]
    free = (name for name in disks_xml.TARGETS if name not in targets.values())
    for name, disk in _volumes(root).items():
        (old,), target = disk.findall("target"), targets.get(name) or next(free)
        if target != old.get("dev"):
            for element in (old, *disk.findall("address[@type='drive']")):
                disk.remove(element)
            set_disk_target(disk, target, DiskBus(old.attrib["bus"]))
    # The new targets must not look like a change that was made outside Blixard.
    for mark in root.iterfind(f"metadata/{{{NAMESPACE}}}domain"):
        if mark.get("disks") == summary:
            mark.set("disks", hardware_summary(root)["disks"])


def _volumes(root: Element) -> dict[str, Element]:
    return {disks_xml.volume_name(disk): disk for _, disk in disks_xml.volumes(root)}


def _pci_controllers(root: Element) -> dict[int, Element]:
    controllers = root.iterfind("devices/controller[@type='pci']")
    return {int(controller.get("index", "0")): controller for controller in controllers}


def _devices(root: Element) -> Iterator[tuple[str, Element]]:
    """Yield the devices that a layout places, with their keys."""
    host_devices = stable_names(root)
    for device in root.iterfind("devices/*"):
        if (device.tag, device.get("type")) in {("hostdev", "pci"), ("interface", "hostdev")}:
            alias, address = device.find("alias"), _address(device)
            name = None if alias is None else host_devices.get(alias.get("name", ""))
            # libvirt puts a conventional PCI device into a bridge's slot. That place would not suit
            # the PCI Express device that the VM may get on another host.
            if name and not (address and address.slot):
                yield f"hostdev {name}", device
        elif key := _key(device):
            yield key, device


def _key(device: Element) -> str:
    """Return the key of an emulated PCI device, or '' for any other device."""
    kind = device.get("type")
    if device.tag == "interface" and (mac := device.find("mac")) is not None:
        return nic_key(mac.get("address", ""))
    if device.tag == "disk" and device.find("target[@bus='virtio']") is not None:
        if disks_xml.is_volume(device):
            return volume_key(disks_xml.volume_name(device))
        return f"disk {disks_xml.target(device)}"
    if device.tag == "controller" and kind in _CONTROLLERS and device.get("model") != "none":
        return f"controller {kind} {device.get('index', '0')}"
    if device.tag == "video" and device.find("model[@type='none']") is None:
        return VIDEO_KEY
    return device.tag if device.tag in {"memballoon", "rng"} else ""


def _address(device: Element) -> PciAddress | None:
    element = device.find("address[@type='pci']")
    if element is None:
        return None
    return PciAddress(*(int(element.get(name, "0"), 0) for name in PciAddress._fields))
