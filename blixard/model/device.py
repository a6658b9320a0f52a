"""Defines the PCI and USB devices of hosts, device classes, and assignments of devices to VMs."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

DEVICES_PER_VM_MAX = 8
ALL_TENANTS = "*"


class DeviceBus(StrEnum):
    """How a device is connected to its host."""

    PCI = "pci"
    USB = "usb"


class HostDevice(Value, frozen=True):
    """A PCI function or a USB device. No field changes while a guest uses the device.

    :param address: a PCI address such as ``0000:01:10.0``, or a USB port such as ``1-2.3``.
    :param id: ``VENDOR:PRODUCT`` in lowercase hexadecimal, such as ``8086:10ca``.
    :param serial: the serial number of a USB device, or ''.
    :param iommu_group: the number of a PCI function's IOMMU group; '' if there is none. The numbers
        can change when the host boots.
    :param physical_function: the PCI address of an SR-IOV virtual function's parent, or ''.
    :param is_network: whether the device is a network adapter.
    :param blocker: why no guest may have the device, such as ``it holds the host's disk sda``, or
        ''. A blocker applies to the device's whole IOMMU group.
    :param gpu: the PCI address of the GPU on the same card, if that GPU is in another IOMMU group.
        A guest needs all functions of the card, because QEMU otherwise cannot reset the card.
    """

    bus: DeviceBus = DeviceBus.PCI
    address: str = ""
    id: str = ""
    serial: str = ""
    description: str = ""
    iommu_group: str = ""
    physical_function: str = ""
    is_network: bool = False
    blocker: str = ""
    gpu: str | UnsetType = UNSET

    @property
    def identity(self) -> tuple[str, str, str]:
        """The values that must be unchanged for a guest to start with the device."""
        return self.address, self.id, self.serial


DeviceGroup = tuple[HostDevice, ...]
"""The unit of allocation: one USB device, or all functions of one IOMMU group or graphics card."""


def without_companions(group: DeviceGroup) -> DeviceGroup:
    """Return a group without the functions that belong to it only because of their GPU."""
    addresses = {device.address for device in group}
    return tuple(device for device in group if device.gpu not in addresses)


class DeviceAssignment(Value, frozen=True):
    """What a VM holds on one node for one entry of `VmSpec.devices`.

    :param devices: one USB device, or all functions of one IOMMU group or graphics card, sorted by
        address.
    :param mac: the MAC address for a virtual function of a network adapter, or ''. The VM keeps the
        address on every node.
    """

    device_class: str = ""
    node: str = ""
    devices: tuple[HostDevice, ...] = ()
    mac: str = ""


class DeviceClassSpec(Value, frozen=True):
    """The definition of a set of interchangeable devices.

    :param ids: the ``VENDOR:PRODUCT`` IDs of the devices.
    :param addresses: limits the class to these ``NODE/ADDRESS`` entries, unless empty. The address
        of a physical function selects its virtual functions.
    :param serials: limits the class to the USB devices with these serial numbers, unless empty.
    :param tenants: the tenants whose VMs may use the class; ``*`` for all.
    """

    name: str = ""
    bus: DeviceBus = DeviceBus.PCI
    ids: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    serials: tuple[str, ...] = ()
    tenants: tuple[str, ...] = ()

    def admits(self, tenant: str) -> bool:
        """Return whether the VMs of a tenant may use the class."""
        return tenant in self.tenants or ALL_TENANTS in self.tenants

    def selects(self, node: str, group: DeviceGroup) -> bool:
        """Return whether the class includes a group. One matching device is sufficient.

        A class for only the audio function of a card gives no access to a GPU in another group.
        """
        return any(self._matches(node, device) for device in without_companions(group))

    def _matches(self, node: str, device: HostDevice) -> bool:
        if device.bus is not self.bus or device.id not in self.ids:
            return False
        if self.serials and device.serial not in self.serials:
            return False
        addresses = {f"{node}/{device.address}", f"{node}/{device.physical_function}"}
        return not self.addresses or not addresses.isdisjoint(self.addresses)


class DeviceClass(Value, frozen=True):
    """A device class as the API shows it. An IOMMU group counts as one device.

    :param total: the number of usable devices, by node.
    :param free: the number of usable devices that no VM holds, by node.
    :param vms: the VMs that ask for the class and that the caller can see.
    """

    spec: DeviceClassSpec = DeviceClassSpec()
    total: dict[str, int] = {}
    free: dict[str, int] = {}
    vms: tuple[str, ...] = ()
    revision: int = 0


class NodeDevice(Value, frozen=True):
    """A device as the API shows it, with the classes that include it and the VM that holds it."""

    node: str = ""
    device: HostDevice = HostDevice()
    classes: tuple[str, ...] = ()
    vm: str = ""
