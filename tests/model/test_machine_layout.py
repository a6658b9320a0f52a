"""Merging, validating and renaming machine layouts."""

from __future__ import annotations

import pytest

from blixard.model.machine_layout import (
    BusModel,
    MachineLayout,
    PciBus,
    merged,
    nic_key,
    root_ports,
    with_new_macs,
    with_root_ports,
)
from blixard.model.vm import NicSpec

BUSES = (*root_ports(2), PciBus("02:00.0", BusModel.PCIE_TO_PCI))


def test_the_first_layout_wins_a_conflict() -> None:
    live = MachineLayout(root_ports(2), {"b": "02:00.0"}, {"b": "vdc"})
    defined = MachineLayout(
        root_ports(3), {"a": "02:00.0", "b": "01:00.0", "c": "03:00.0"}, {"a": "vdc", "b": "vdd"}
    )
    expected = MachineLayout(root_ports(3), {"b": "02:00.0", "c": "03:00.0"}, {"b": "vdc"})
    assert merged(live, defined) == expected


@pytest.mark.parametrize(
    "address",
    ["", "1:0.0", "04:00.0", "01:01.0", "01:00.1", "02:00.0", "03:00.0", "00:01.0", "00:1f.0"],
)
def test_an_address_that_libvirt_would_refuse_is_dropped(address: str) -> None:
    assert merged(MachineLayout(BUSES, {"a": address}, {"a": "vda"})) == MachineLayout(BUSES)


@pytest.mark.parametrize(
    "bus",
    [
        PciBus("00:01.1"),
        PciBus("00:05.1"),
        PciBus("03:01.0"),
        PciBus("04:01.0", BusModel.PCI_BRIDGE),
        PciBus("01:00.0", BusModel.PCI_BRIDGE),
    ],
)
def test_an_impossible_bus_is_dropped_with_the_later_buses(bus: PciBus) -> None:
    layout = MachineLayout((*BUSES, bus, PciBus("00:09.0")), {"a": "05:00.0"})
    assert merged(layout) == MachineLayout(BUSES)


def test_new_ports_follow_the_existing_ports_and_avoid_devices() -> None:
    layout = MachineLayout((PciBus("00:02.0"), PciBus("00:02.6")), {"a": "00:03.0"})
    assert with_root_ports(layout, 4).buses[2:] == (PciBus("00:02.7"), PciBus("00:04.0"))
    assert with_root_ports(layout, 1) == layout


def test_addresses_follow_the_position_if_a_copy_gets_the_same_macs_in_another_order() -> None:
    a, b = NicSpec(mac="52:54:00:00:00:0a"), NicSpec(mac="52:54:00:00:00:0b")
    layout = MachineLayout(addresses={nic_key(a.mac): "01:00.0", nic_key(b.mac): "07:00.0"})
    renamed = with_new_macs(layout, (b, a), (a, b))
    assert renamed.addresses == {nic_key(a.mac): "07:00.0", nic_key(b.mac): "01:00.0"}
