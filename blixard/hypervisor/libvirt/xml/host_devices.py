"""Writes a domain's PCI and USB devices in domain XML. No I/O.

Source: https://libvirt.org/formatdomain.html#host-device-assignment. The devices are *managed*:
libvirt takes a device from its host driver when the guest starts, and returns it afterwards.
A metadata element records the devices' identities for the check before each start.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from xml.etree.ElementTree import Element, SubElement, register_namespace

import msgspec

from blixard.model.device import DeviceAssignment, DeviceBus, HostDevice

_NAMESPACE = "https://blixard.dev/xmlns/devices/1"
_ASSIGNMENTS = f"{{{_NAMESPACE}}}assignments"

register_namespace("blixard-devices", _NAMESPACE)


def add_host_devices(
    devices: Element, metadata: Element, assignments: Sequence[DeviceAssignment]
) -> None:
    """Add the devices, and record the assignments."""
    if assignments:
        SubElement(metadata, _ASSIGNMENTS).text = msgspec.json.encode(assignments).decode()
    for alias, device, mac in _aliased(assignments):
        element = _usb_element(device) if device.bus is DeviceBus.USB else _pci_element(device, mac)
        SubElement(element, "alias", name=alias)
        devices.append(element)


def read_assignments(root: Element) -> tuple[DeviceAssignment, ...]:
    """Return the assignments that `add_host_devices` has recorded."""
    text = root.findtext(f"metadata/{_ASSIGNMENTS}") or "[]"
    return msgspec.json.decode(text, type=tuple[DeviceAssignment, ...])


def stable_names(root: Element) -> dict[str, str]:
    """Map each device's alias to a name that the removal of another class does not change."""
    classes, names = [], {}
    for position, assignment in enumerate(read_assignments(root)):
        classes.append(name := assignment.device_class)
        for index in range(len(assignment.devices)):
            names[_alias(position, index)] = f"{name} {classes.count(name)} {index}"
    return names


def set_usb_addresses(root: Element, find_numbers: Callable[[str], tuple[str, str]]) -> bool:
    """Write the USB devices' current bus and device numbers. Return whether there are any.

    libvirt cannot otherwise tell two devices of the same model apart.
    """
    ports = {alias: device.address for alias, device, _ in _aliased(read_assignments(root))}
    has_usb = False
    for element in root.iterfind("devices/hostdev[@type='usb']"):
        alias, address = element.find("alias"), element.find("source/address")
        if alias is not None and address is not None and (port := ports.get(alias.attrib["name"])):
            address.attrib["bus"], address.attrib["device"] = find_numbers(port)
            has_usb = True
    return has_usb


def _aliased(assignments: Sequence[DeviceAssignment]) -> Iterator[tuple[str, HostDevice, str]]:
    """Yield each device with its alias and its MAC address, which only one device can have."""
    for position, assignment in enumerate(assignments):
        adapters = [d for d in assignment.devices if d.is_network and d.physical_function]
        for index, device in enumerate(assignment.devices):
            mac = assignment.mac if device in adapters[:1] else ""
            yield _alias(position, index), device, mac


def _alias(position: int, index: int) -> str:
    return f"ua-device-{position}-{index}"


def _pci_element(device: HostDevice, mac: str) -> Element:
    numbers = (f"0x{number}" for number in re.split("[:.]", device.address))
    address = dict(zip(("domain", "bus", "slot", "function"), numbers, strict=True))
    if mac:  # only for an interface does libvirt program the address into the physical function
        element = Element("interface", type="hostdev", managed="yes")
        SubElement(element, "mac", address=mac)
        address["type"] = "pci"
    else:
        element = Element("hostdev", mode="subsystem", type="pci", managed="yes")
    SubElement(element, "driver", name="vfio")
    SubElement(SubElement(element, "source"), "address", address)
    return element


def _usb_element(device: HostDevice) -> Element:
    element = Element("hostdev", mode="subsystem", type="usb", managed="yes")
    source = SubElement(element, "source")
    for tag, number in zip(("vendor", "product"), device.id.split(":"), strict=True):
        SubElement(source, tag, id=f"0x{number}")
    # No device has these numbers. Without an address, a start outside Blixard would take any device
    # of the same model.
    SubElement(source, "address", bus="999", device="999")
    return element
