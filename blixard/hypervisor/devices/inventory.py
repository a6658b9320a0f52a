"""Lists the host's PCI functions and USB devices. Blocking.

Sources: the kernel's Documentation/ABI/testing/sysfs-bus-pci and stable/sysfs-bus-usb.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.devices.host_usage import used_devices
from blixard.hypervisor.devices.sysfs import (
    link_name,
    read_bytes,
    read_text,
    resolve,
    udev_properties,
)
from blixard.hypervisor.host.files import file_errors
from blixard.model.device import DeviceBus, HostDevice

ROOT = Path("/")
NO_IOMMU = "it has no IOMMU group"

_TEXT_MAX = 126  # the longest string that a USB descriptor holds
_PCI_NETWORK, _PCI_BRIDGES, _PCI_TO_PCI_BRIDGE, _PCI_ISA_BRIDGE = "0x02", "0x06", "0x0604", "0x0601"
_PCI_DISPLAY = "0x03"
_USB_HUB = "09"
_USB_INTERFACE_DESCRIPTOR = b"\x09\x04"  # length and type
# Class, subclass and protocol of ECM, EEM, NCM, MBIM and RNDIS.
_USB_NETWORK = (b"\x02\x06", b"\x02\x0c", b"\x02\x0d", b"\x02\x0e", b"\xe0\x01\x03")


def read_devices(root: Path = ROOT) -> tuple[HostDevice, ...]:
    """Return all devices except bridges and hubs, sorted by bus and address.

    :param root: the directory that contains sys, proc, dev, run and etc.
    """
    with file_errors("reading the host's devices"):
        used = used_devices(root)
        functions = list(_pci_devices(root, _claimed_controllers(root) | used))
        return (*_linked_to_gpus(root, functions), *_usb_devices(root, used))


def usb_numbers(port: str, root: Path = ROOT) -> tuple[str, str]:
    """Return the bus and device number at a USB port. Each reconnection changes the latter."""
    device = root / "sys/bus/usb/devices" / port
    return read_text(device / "busnum"), read_text(device / "devnum")


def _claimed_controllers(root: Path) -> dict[Path, str]:
    """Return the controllers with a USB device that QEMU or another program has opened."""
    return {
        parent: f"a guest or a program uses its USB device {interface.name.partition(':')[0]}"
        for interface in sorted(root.glob("sys/bus/usb/drivers/usbfs/*:*"))
        for parent in resolve(interface).parents
    }


def _pci_devices(root: Path, used: Mapping[Path, str]) -> Iterator[HostDevice]:
    for path in sorted(root.glob("sys/bus/pci/devices/*")):
        kind = read_text(path / "class")
        if not kind or _is_passive_bridge(path, kind):
            continue
        names = udev_properties(root, f"+pci:{path.name}")
        model = names.get("ID_MODEL_FROM_DATABASE") or names.get("ID_PCI_SUBCLASS_FROM_DATABASE")
        yield HostDevice(
            bus=DeviceBus.PCI,
            address=path.name,
            id=f"{read_text(path / 'vendor')}:{read_text(path / 'device')}".replace("0x", ""),
            description=_printable(f"{names.get('ID_VENDOR_FROM_DATABASE', '')} {model or ''}"),
            iommu_group=link_name(path / "iommu_group"),
            physical_function=link_name(path / "physfn"),
            is_network=kind.startswith(_PCI_NETWORK),
            blocker=used.get(resolve(path)) or _pci_blocker(path, kind),
        )


def _linked_to_gpus(root: Path, functions: Sequence[HostDevice]) -> Iterator[HostDevice]:
    """Set `gpu` in the functions of a graphics card that are outside the GPU's IOMMU group.

    An integrated GPU shares its slot with the host's USB controllers and security processor. Those
    have another vendor ID, and a group that contains any of them stays with the host.
    """

    def card_of(device: HostDevice) -> tuple[str, str, str]:
        return device.address.partition(".")[0], device.id[:4], device.physical_function

    gpus = {
        card_of(device): device
        for device in functions
        if device.address.endswith(".0")
        and not device.physical_function
        and read_text(root / "sys/bus/pci/devices" / device.address / "class")[:4] == _PCI_DISPLAY
    }
    for device in functions:
        gpu = gpus.get(card_of(device))
        group = (other for other in functions if other.iommu_group == device.iommu_group)
        if gpu and all(other is not gpu and card_of(other) == card_of(gpu) for other in group):
            yield replace(device, gpu=gpu.address)
        else:
            yield device


def _is_passive_bridge(path: Path, kind: str) -> bool:
    """Return whether the function can stay with the host while a guest has its IOMMU group."""
    if not kind.startswith(_PCI_BRIDGES) or kind.startswith(_PCI_ISA_BRIDGE):
        return False
    return kind.startswith(_PCI_TO_PCI_BRIDGE) or not link_name(path / "driver")


def _pci_blocker(path: Path, kind: str) -> str:
    if kind.startswith(_PCI_BRIDGES):
        return "it is part of the host's chipset"
    if link_name(path / "virtfn0"):
        return "it provides virtual functions"
    return "" if link_name(path / "iommu_group") else NO_IOMMU


def _usb_devices(root: Path, used: Mapping[Path, str]) -> Iterator[HostDevice]:
    for path in sorted(root.glob("sys/bus/usb/devices/*")):
        vendor = read_text(path / "idVendor")  # the entry of an interface has none
        if not vendor or read_text(path / "bDeviceClass") == _USB_HUB:
            continue
        names = (read_text(path / name) for name in ("manufacturer", "product"))
        yield HostDevice(
            bus=DeviceBus.USB,
            address=path.name,
            id=f"{vendor}:{read_text(path / 'idProduct')}",
            serial=_printable(read_text(path / "serial")),
            description=_printable(" ".join(names)),
            is_network=_has_network_interface(read_bytes(path / "descriptors")),
            blocker=used.get(resolve(path), ""),
        )


def _has_network_interface(descriptors: bytes) -> bool:
    """Search the descriptors, because the host's driver is unbound while a guest has the device."""
    while descriptors and (length := descriptors[0]):
        is_interface = descriptors.startswith(_USB_INTERFACE_DESCRIPTOR)
        if is_interface and descriptors.startswith(_USB_NETWORK, 5):
            return True
        descriptors = descriptors[length:]
    return False


def _printable(text: str) -> str:
    """Clean a text that the device itself has chosen."""
    return "".join(char if char.isprintable() else "?" for char in text.strip()[:_TEXT_MAX])
