"""Assigned devices in a domain's definition, and their check before each start."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from blixard.config.loader import ConfigError, load
from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.devices.identity import check_assignments
from blixard.hypervisor.fake.devices import simulated_devices
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml, read_definition
from blixard.hypervisor.libvirt.xml.host_devices import read_assignments, set_usb_addresses
from blixard.hypervisor.libvirt.xml.machine_layout import apply_layouts
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.device import DeviceAssignment, HostDevice
from blixard.model.errors import BlixardError
from blixard.model.machine_layout import MachineLayout, root_ports
from tests.hypervisor.hosts import FakeHost
from tests.hypervisor.values import example_domain
from tests.support.devices import split_card

GPU, VF, DONGLE = INVENTORY = simulated_devices(
    ("pci:10DE:2236", "vf:8086:10ca", "usb:0529:0001:<A&1>")
)
ASSIGNMENTS = (
    DeviceAssignment(device_class="gpu", devices=(GPU,)),
    DeviceAssignment(device_class="vf", devices=(VF,), mac="52:54:00:00:00:07"),
    DeviceAssignment(device_class="dongle", devices=(DONGLE,)),
)


@pytest.mark.parametrize(
    ("inventory", "cause"),
    [
        ((VF, DONGLE), "no device at that address"),
        ((replace(GPU, id="1000:0097"), VF, DONGLE), "holds 1000:0097 instead of 10de:2236"),
        ((GPU, VF, replace(DONGLE, serial="B")), "serial number B instead"),
        ((GPU, replace(VF, physical_function="0000:00:03.0"), DONGLE), "another card"),
        ((replace(GPU, blocker="it holds a disk"), VF, DONGLE), "because it holds a disk"),
        ((*INVENTORY, replace(GPU, address="0000:09:00.0")), "IOMMU group now consists"),
    ],
)
def test_changed_device_is_refused(inventory: tuple[HostDevice, ...], cause: str) -> None:
    with pytest.raises(BlixardError, match=cause):
        check_assignments(ASSIGNMENTS, inventory)


def test_card_with_two_iommu_groups_is_accepted() -> None:
    check_assignments([DeviceAssignment(devices=split_card(1))], split_card(1))
    stranger = replace(split_card(1)[1], address="0000:09:00.0")
    with pytest.raises(BlixardError, match="IOMMU group now consists"):
        check_assignments([DeviceAssignment(devices=split_card(1))], (*split_card(1), stranger))


async def test_one_fake_guest_at_a_time_gets_a_device(fake_host: FakeHost) -> None:
    backend = fake_host.backend
    first, second = (replace(fake_host.domain(), devices=ASSIGNMENTS) for _ in range(2))
    await asyncio.gather(backend.define(first), backend.define(second))
    with pytest.raises(BlixardError, match="no device at that address"):
        await backend.start(first.uuid)

    backend.devices = (replace(GPU, iommu_group="40"), VF, DONGLE)  # renumbered by a reboot
    starts = (backend.start(first.uuid), backend.start(second.uuid))
    started, refused = await asyncio.gather(*starts, return_exceptions=True)
    assert started is None
    assert f"domain {first.name} uses it" in str(refused)

    await backend.destroy(first.uuid)
    await backend.start(second.uuid)


def test_definition_records_the_devices_and_keeps_them_out_of_the_nics() -> None:
    domain = example_domain(devices=ASSIGNMENTS)
    xml = domain_xml(domain, Accelerator.KVM, CacheMode.NONE)
    root, definition = from_xml(xml), read_definition(xml)
    assert read_assignments(root) == ASSIGNMENTS
    assert len(root.findall("devices/*[@managed='yes']")) == 3
    assert definition is not None
    assert [nic.mac for nic in definition.nics] == [nic.mac for nic in domain.nics]
    assert set_usb_addresses(root, {DONGLE.address: ("1", "17")}.__getitem__)
    assert root.find("devices/hostdev/source/address[@bus='1'][@device='17']") is not None


@pytest.mark.parametrize("device", [replace(DONGLE, address="../1-1"), replace(GPU, id="10de")])
def test_malformed_device_is_refused(device: HostDevice) -> None:
    domain = example_domain(devices=(DeviceAssignment(devices=(device,)),))
    with pytest.raises(BlixardError) as raised:
        domain_xml(domain, Accelerator.KVM, CacheMode.NONE)
    assert raised.value.field == "devices"


def test_setting_accepts_identical_devices_and_explains_its_format() -> None:
    settings = load(None, {}, {"vm.fake_devices": "pci:10de:2236,pci:10de:2236"}).settings
    assert len({device.address for device in simulated_devices(settings.vm.fake_devices)}) == 2
    with pytest.raises(ConfigError, match="pci:VENDOR:PRODUCT"):
        load(None, {}, {"vm.fake_devices": "10de:2236"})


@pytest.mark.parametrize("assignments", [ASSIGNMENTS, ASSIGNMENTS[1:]])
def test_a_device_keeps_its_port_when_another_class_is_removed(
    assignments: tuple[DeviceAssignment, ...],
) -> None:
    root = from_xml(
        domain_xml(example_domain(devices=assignments), Accelerator.KVM, CacheMode.NONE)
    )
    addresses = {"hostdev gpu 1 0": "06:00.0", "hostdev vf 1 0": "07:00.0"}
    apply_layouts(root, MachineLayout(root_ports(7), addresses))
    assert root.find("devices/interface[@type='hostdev']/address[@bus='0x7']") is not None
