"""Places an imported guest's NICs so that Linux gives them their former names.

systemd names an interface after its hot-plug slot (``ens18``), or else after its PCI bus and slot
(``enp1s0``): see systemd.net-naming-scheme(7). On Q35, only the slots of the first PCI bridge have
names, and the firmware numbers the buses depth first.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from blixard.foreign_vms.machine import ForeignNic, Machine, sanitize
from blixard.model.hardware import NicModel
from blixard.model.machine_layout import (
    VIDEO_SLOT,
    BusModel,
    MachineLayout,
    PciAddress,
    PciBus,
    nic_key,
    root_ports,
)
from blixard.model.vm import VmSpec

_HARDWARE_NAME = re.compile(r"en[ops][0-9].*")
"""A name that depends on the NIC's place, unlike ``eth0`` or a name that a user has chosen."""
_EXPRESS_MODELS = {NicModel.VIRTIO, NicModel.E1000E}
_BRIDGE_SLOTS = range(1, 32)
_BUSES = range(1, 25)


class _Place(NamedTuple):
    """A NIC's address, with the buses that give that address the intended name."""

    address: PciAddress
    port_count: int = 0
    bridges: tuple[PciBus, ...] = ()


_Topology = Mapping[str, _Place]
"""The places that one machine can combine, by the interface name that each place results in."""


def with_reported_names(machine: Machine, names: Mapping[str, str]) -> Machine:
    """Return the machine with the names that its guest agent has reported for each MAC address."""
    cards = (
        replace(card, guest_name=sanitize(names.get(card.mac.lower(), "")) or card.guest_name)
        for card in machine.cards
    )
    return replace(machine, cards=tuple(cards))


def layout_for(machine: Machine, spec: VmSpec) -> MachineLayout | None:
    """Return the places of the NICs of `spec`, which must have its final MAC addresses."""
    if not (places := _places(machine, spec).values()):
        return None
    largest = max(places, key=lambda place: place.port_count)
    return MachineLayout(
        buses=(*root_ports(largest.port_count), *largest.bridges),
        addresses={
            nic_key(nic.mac): str(place.address)
            for nic, place in zip(spec.nics, places, strict=False)
        },
    )


def differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    """Yield the old name, the new name and the remedy for each interface that Linux renames."""
    if machine.hyperv or machine.os.startswith("windows"):
        return
    cards, new_names = _imported_cards(machine, spec).items(), _places(machine, spec)
    for (position, card), new_name, nic in zip(cards, new_names, spec.nics, strict=False):
        old_name = card.guest_name
        if old_name == new_name or (old_name and not _HARDWARE_NAME.fullmatch(old_name)):
            continue
        yield (
            f"Linux names interface {position} {new_name} instead of "
            f"{old_name or 'its former name (NAME, see ip link)'}: if the guest's settings use "
            f"that name, first create /etc/systemd/network/10-interface{position}.link in the "
            f"guest, with the lines [Match], MACAddress={nic.mac or 'MAC'}, Type=ether, [Link] and "
            f"Name={old_name or 'NAME'}, and rebuild its initramfs"
        )


def _imported_cards(machine: Machine, spec: VmSpec) -> dict[int, ForeignNic]:
    """Return the original of each NIC of `spec`, by its number in messages."""
    connected = [entry for entry in enumerate(machine.cards, 1) if entry[1].connected]
    return dict(connected[: len(spec.nics)])


def _places(machine: Machine, spec: VmSpec) -> dict[str, _Place]:
    """Return the new name and the place of each imported NIC, in the order of the NICs."""
    cards = _imported_cards(machine, spec).values()
    old_names = [card.guest_name for card in cards]
    topology = max(_topologies(spec.nic_model), key=lambda names: len(names.keys() & old_names))
    return {name: topology[name] for name in _assign(old_names, list(topology))}


def _assign(old_names: Sequence[str], available: list[str]) -> Iterator[str]:
    """Yield each old name that is available, and for any other the next name that no NIC had.

    The NICs stay in order, on which the names ``eth0`` and ``eth1`` depend.
    """
    for name in old_names:
        usable = (other for other in available if other not in old_names)
        index = available.index(name if name in available else next(usable))
        yield available[index]
        available = available[index + 1 :] + available[:index]


def _topologies(model: NicModel) -> Iterator[_Topology]:
    """Yield the possible topologies. The first is libvirt's choice for a VM without a layout."""
    on_ports = {f"enp{bus}s0": _Place(PciAddress(bus), bus) for bus in _BUSES}
    bridge = (PciBus(str(PciAddress(1)), BusModel.PCIE_TO_PCI),)
    on_bridge = {f"ens{slot}": _Place(PciAddress(2, slot), 1, bridge) for slot in _BRIDGE_SLOTS}
    yield from (on_ports, on_bridge) if model in _EXPRESS_MODELS else (on_bridge, on_ports)
    yield {f"enp0s{slot}": _Place(PciAddress(0, slot)) for slot in range(2, VIDEO_SLOT)}
    for bus in _BUSES[2:]:
        bridges = (
            PciBus(str(PciAddress(bus - 2)), BusModel.PCIE_TO_PCI),
            PciBus(str(PciAddress(bus - 1, 1)), BusModel.PCI_BRIDGE),
        )
        yield {
            f"enp{bus}s{slot}": _Place(PciAddress(bus, slot), bus - 2, bridges)
            for slot in _BRIDGE_SLOTS
        }
