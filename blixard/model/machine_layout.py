"""Defines a VM's machine layout: its machine type, and where the guest finds each device.

A guest names its interfaces and disks after their addresses. The addresses depend on the order in
which devices were added and removed, so they cannot be derived from the VM's spec.

An address has the form ``BB:SS.F`` in hexadecimal: bus, slot and function. Bus 0 is the root bus,
and bus N is ``MachineLayout.buses[N - 1]``.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.vm import NicSpec

VIDEO_KEY = "video"
VIDEO_SLOT = 0x18
"""The video card's slot on the root bus, if the root ports begin at slot 1.

libvirt would put the card into slot 1, and move every root port. UEFI boot entries and Windows
identify a device by a path that includes the slot of its port. Higher slots are for SATA
controllers and the chipset.
"""

_ENTRIES_MAX = 128
_FUNCTIONS = 8
_ADDRESS = re.compile(r"[0-9a-f]{2}:[01][0-9a-f]\.[0-7]")
_KEY = re.compile(r"[ -~]{1,80}")
_TARGET = re.compile(r"vd[c-z]")


class PciAddress(NamedTuple):
    """A parsed address. `str` returns the stored form."""

    bus: int
    slot: int = 0
    function: int = 0

    @classmethod
    def parse(cls, text: str) -> PciAddress:
        """Parse a valid address."""
        return cls(*(int(number, 16) for number in re.split("[:.]", text)))

    def __str__(self) -> str:
        return f"{self.bus:02x}:{self.slot:02x}.{self.function}"


class BusModel(StrEnum):
    """The controller that provides a bus, by libvirt's name."""

    ROOT_PORT = "pcie-root-port"
    PCIE_TO_PCI = "pcie-to-pci-bridge"
    PCI_BRIDGE = "pci-bridge"


_PARENTS: Mapping[BusModel, Collection[BusModel | None]] = {
    BusModel.ROOT_PORT: {None},
    BusModel.PCIE_TO_PCI: {None, BusModel.ROOT_PORT},
    BusModel.PCI_BRIDGE: {BusModel.PCIE_TO_PCI, BusModel.PCI_BRIDGE},
}
"""The buses on which each controller can be. None is the root bus."""


class PciBus(Value, frozen=True, omit_defaults=True):
    """A PCI bus, with the address of its controller."""

    address: str
    model: BusModel = BusModel.ROOT_PORT


class MachineLayout(Value, frozen=True):
    """What the hypervisor has chosen for a guest. It chooses again whatever a layout omits.

    `addresses` maps a device's key, such as `nic_key`, to its address. `targets` maps a volume to
    its target name, such as ``vdc``, which determines its SATA port or SCSI unit. `machine` is the
    versioned machine type, and `platform` is the number of the CPU baseline, or 0.
    """

    buses: tuple[PciBus, ...] = ()
    addresses: dict[str, str] = {}
    targets: dict[str, str] = {}
    machine: str = ""
    platform: int = 0


def nic_key(mac: str) -> str:
    """Return the key of a network interface in `MachineLayout.addresses`."""
    return f"interface {mac.lower()}"


def volume_key(name: str) -> str:
    """Return the key of a virtio volume in `MachineLayout.addresses`."""
    return f"volume {name}"


def root_ports(count: int) -> tuple[PciBus, ...]:
    """Return the first root ports of a machine."""
    return with_root_ports(MachineLayout(), count).buses


def with_root_ports(layout: MachineLayout, count: int) -> MachineLayout:
    """Return a valid layout with root ports added until it has `count` of them.

    The firmware numbers the buses in the order of their slots, and interface names contain that
    number. A new port therefore never fills a gap before an existing bus.
    """
    ports = [bus.address for bus in layout.buses if bus.model is BusModel.ROOT_PORT]
    controllers = {bus.address for bus in layout.buses}
    last = max((address for address in controllers if address.startswith("00:")), default="")
    occupied = controllers.union(layout.addresses.values()).difference(ports)
    free = [
        PciBus(address)
        for slot in range(1, VIDEO_SLOT)
        if str(PciAddress(0, slot)) not in occupied
        for function in range(_FUNCTIONS)
        if (address := str(PciAddress(0, slot, function))) > last
    ]
    return replace(layout, buses=(*layout.buses, *free[: max(0, count - len(ports))]))


def merged(first: MachineLayout, *others: MachineLayout) -> MachineLayout:
    """Return `first`, completed from `others` in order, without invalid or conflicting entries."""
    buses: list[PciBus] = []
    addresses: dict[str, str] = {}
    targets: dict[str, str] = {}
    used: set[str] = set()
    for layout in (first, *others):
        is_same_tree = list(layout.buses[: len(buses)]) == buses
        for bus in layout.buses[len(buses) : _ENTRIES_MAX] if is_same_tree else ():
            if bus.address in used or not _is_valid_bus(bus, buses):
                break
            buses.append(bus)
            used.add(bus.address)
        for key, address in sorted(layout.addresses.items())[:_ENTRIES_MAX]:
            is_new = key not in addresses and address not in used
            if is_new and _KEY.fullmatch(key) and _is_valid_device(key, address, buses):
                addresses[key] = address
                used.add(address)
        for volume, target in sorted(layout.targets.items()):
            is_new = volume not in targets and target not in targets.values()
            if is_new and _KEY.fullmatch(volume) and _TARGET.fullmatch(target):
                targets[volume] = target
    return replace(first, buses=tuple(buses), addresses=addresses, targets=targets)


def with_new_macs(
    layout: MachineLayout, old_nics: Sequence[NicSpec], new_nics: Sequence[NicSpec]
) -> MachineLayout:
    """Give each new interface the address of the old interface at the same position."""
    pairs = zip(old_nics, new_nics, strict=False)
    keys = {nic_key(old.mac): nic_key(new.mac) for old, new in pairs}
    return replace(layout, addresses=_renamed(layout.addresses, keys))


def with_new_volumes(layout: MachineLayout, names: Mapping[str, str]) -> MachineLayout:
    """Give copied volumes the places of their originals. `names` maps an original to its copy."""
    keys = {volume_key(old): volume_key(new) for old, new in names.items()}
    return replace(
        layout, addresses=_renamed(layout.addresses, keys), targets=_renamed(layout.targets, names)
    )


def _renamed(entries: Mapping[str, str], keys: Mapping[str, str]) -> dict[str, str]:
    unchanged = {key: value for key, value in entries.items() if key not in keys}
    return unchanged | {new: entries[old] for old, new in keys.items() if old in entries}


def _is_valid_bus(bus: PciBus, buses: Sequence[PciBus]) -> bool:
    if not _has_slot(bus.address, buses):
        return False
    parent, slot, function = PciAddress.parse(bus.address)
    if function:  # A guest finds the other functions of a slot only through function 0.
        return bus.model is BusModel.ROOT_PORT and PciBus(str(PciAddress(parent, slot))) in buses
    return (buses[parent - 1].model if parent else None) in _PARENTS[bus.model]


def _is_valid_device(key: str, address: str, buses: Sequence[PciBus]) -> bool:
    if key == VIDEO_KEY:
        return address in {str(PciAddress(0, 1)), str(PciAddress(0, VIDEO_SLOT))}
    return _has_slot(address, buses) and not PciAddress.parse(address).function


def _has_slot(address: str, buses: Sequence[PciBus]) -> bool:
    if not _ADDRESS.fullmatch(address):
        return False
    bus, slot, _ = PciAddress.parse(address)
    if bus == 0:
        return 0 < slot < VIDEO_SLOT
    # A root port has only slot 0, and a bridge uses slot 0 itself.
    return bus <= len(buses) and (slot == 0) is (buses[bus - 1].model is BusModel.ROOT_PORT)
