"""The list of a host's devices, and the devices that the host needs for itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.devices.inventory import NO_IOMMU, read_devices
from blixard.model.device import DeviceBus, HostDevice
from tests.hypervisor.sysfs_tree import SysfsTree

CARD, OTHER = "0000:01:00.0", "0000:02:00.0"
ZFS_MEMBER = {"run/udev/data/b8:1": "E:ID_FS_TYPE=zfs_member\nE:ID_FS_LABEL=tank"}


@pytest.fixture
def tree(tmp_path: Path) -> SysfsTree:
    return SysfsTree(tmp_path)


def blockers(tree: SysfsTree) -> dict[str, str]:
    return {device.address: device.blocker for device in read_devices(tree.root) if device.blocker}


def test_host_without_sysfs_has_no_devices(tmp_path: Path) -> None:
    assert read_devices(tmp_path) == ()


def test_bridges_and_hubs_are_omitted(tree: SysfsTree) -> None:
    tree.pci("0000:00:01.0", "0x060000")
    tree.link(tree.pci("0000:00:01.1", "0x060400") / "driver", Path("pcieport"))
    hub = tree.usb(tree.pci(CARD, "0x0c0330", "7"), "1-2", bDeviceClass="09")
    tree.usb(hub, "1-2.3", serial="A\x1b1", product="Dongle")
    tree.write("run/udev/data", **{f"+pci:{CARD}": "E:ID_MODEL_FROM_DATABASE=xHCI"})
    assert read_devices(tree.root) == (
        HostDevice(address=CARD, id="8086:10c9", description="xHCI", iommu_group="7"),
        HostDevice(
            bus=DeviceBus.USB, address="1-2.3", id="0529:0001", serial="A?1", description="Dongle"
        ),
    )


def test_chipset_and_devices_without_a_group_are_blocked(tree: SysfsTree) -> None:
    tree.pci(CARD, "0x060100")
    tree.pci(OTHER, group="")
    assert blockers(tree) == {CARD: "it is part of the host's chipset", OTHER: NO_IOMMU}


@pytest.mark.parametrize("is_uplink", [False, True])
def test_virtual_function_is_free_and_its_parent_is_not(tree: SysfsTree, is_uplink: bool) -> None:
    card = tree.pci(CARD)
    tree.interface(card, "eno1", is_up=is_uplink)
    tree.interface(tree.virtual_function(card, OTHER, "2"), "eno1v0")
    parent, function = read_devices(tree.root)
    assert ("eno1, which is up" if is_uplink else "virtual functions") in parent.blocker
    assert (function.physical_function, function.is_network, function.blocker) == (CARD, True, "")


@pytest.mark.parametrize(
    ("functions", "linked"),
    [
        pytest.param("0300:1002:1 0403:1002:2", "1", id="Radeon"),
        pytest.param("0300:1002:1 0403:1002:2 0c03:1002:3 0c80:1002:4", "123", id="with USB-C"),
        pytest.param("0300:10de:1 0403:10de:1", "", id="one group"),
        pytest.param("0300:1002:1 0403:1002:2 1080:1022:3 0c03:1022:4", "1", id="integrated"),
        pytest.param("0300:1002:1 0403:1002:2 0c03:1022:2", "", id="grouped with the host's USB"),
        pytest.param("0200:8086:1 0200:8086:2", "", id="network card"),
    ],
)
def test_functions_of_a_card_name_their_gpu(tree: SysfsTree, functions: str, linked: str) -> None:
    for number, function in enumerate(functions.split()):
        kind, vendor, group = function.split(":")
        tree.write(tree.pci(f"0000:01:00.{number}", f"0x{kind}00", group), vendor=f"0x{vendor}")
    tree.write(tree.pci(OTHER, "0x040300", "9"), vendor="0x1002")
    found = {device.address[-1]: device.gpu for device in read_devices(tree.root) if device.gpu}
    assert found == dict.fromkeys(linked, CARD)


def test_virtual_functions_of_a_gpu_are_separate_devices(tree: SysfsTree) -> None:
    tree.virtual_function(tree.pci(CARD, "0x030000"), "0000:01:00.1", "2")
    assert [bool(device.gpu) for device in read_devices(tree.root)] == [False, False]


def test_port_of_a_bond_is_blocked_while_it_is_down(tree: SysfsTree) -> None:
    port = tree.interface(tree.pci(CARD), "eno1")
    assert blockers(tree) == {}
    tree.link(port / "upper_bond0", tree.write("sys/devices/virtual/net/bond0"))
    assert blockers(tree) == {CARD: "it holds the host's network interface eno1, which bond0 uses"}


@pytest.mark.parametrize(
    ("files", "use"),
    [
        ({"proc/self/mountinfo": "1 0 8:1 / / rw - ext4 /dev/root rw"}, "is mounted"),
        ({"proc/self/mountinfo": "1 0 9:0 / /a rw - xfs x logdev=/dev/sda1,rw"}, "is mounted"),
        ({"proc/self/mountinfo": "1 0 0:9 / /a rw - bcachefs /dev/b:/dev/sda1 rw"}, "is mounted"),
        ({"sys/fs/btrfs/f00d/devices/sda1": ""}, "is mounted"),
        ({"proc/swaps": "Filename Type\n/dev/sda1 partition"}, "is a swap area"),
        ({"etc/fstab": ' UUID="f00d" /backup ext4 noauto'}, "is listed in /etc/fstab"),
        ({"sys/class/block/sda1/holders/md0/dev": "9:0"}, "md0 uses"),
        ({"sys/class/block/sda1/holders/dm-0/dm/name": "vg-root"}, "vg-root uses"),
        ({**ZFS_MEMBER, "proc/spl/kstat/zfs/tank/state": ""}, "the ZFS pool tank uses"),
        ({"run/udev/data/b8:1": "E:ID_FS_TYPE=ceph_bluestore"}, "belongs to a Ceph OSD"),
        (ZFS_MEMBER, ""),
        ({"etc/fstab": "# /dev/sda1 /old ext4"}, ""),
    ],
)
def test_used_disk_blocks_its_usb_device_and_the_controller(
    tree: SysfsTree, files: dict[str, str], use: str
) -> None:
    controller = tree.pci(CARD, "0x0c0330")
    tree.disk(tree.disk(tree.usb(controller, "1-1"), "sda", "8:0"), "sda1", "8:1")
    tree.usb(controller, "1-2")
    tree.link("dev/disk/by-uuid/f00d", Path("../../sda1"))
    for path, text in files.items():
        tree.write(Path(path).parent, **{Path(path).name: text})
    reason = f"it holds the host's disk sda1, which {use}"
    assert blockers(tree) == ({CARD: reason, "1-1": reason} if use else {})


def test_multipath_nvme_disk_blocks_all_its_controllers(tree: SysfsTree) -> None:
    subsystem = tree.write("sys/devices/virtual/nvme-subsystem/nvme-subsys0")
    for name, address in {"nvme0": CARD, "nvme1": OTHER}.items():
        tree.link(subsystem / name, tree.write(tree.pci(address, "0x010802") / "nvme" / name))
    tree.disk(tree.disk(subsystem, "nvme0n1", "259:0"), "nvme0n1p1", "259:1")
    tree.write("proc/self", mountinfo="1 0 259:1 / / rw - ext4 /dev/root rw")
    assert blockers(tree).keys() == {CARD, OTHER}


def test_usb_device_in_a_guest_blocks_only_its_controller(tree: SysfsTree) -> None:
    device = tree.usb(tree.pci(CARD, "0x0c0330"), "1-1")
    tree.link("sys/bus/usb/drivers/usbfs/1-1:1.0", tree.write(device / "1-1:1.0"))
    assert blockers(tree) == {CARD: "a guest or a program uses its USB device 1-1"}


@pytest.mark.parametrize(("kind", "is_network"), [("020600", True), ("020201", False)])
def test_usb_network_adapter_is_recognized(tree: SysfsTree, kind: str, is_network: bool) -> None:
    device = tree.usb(tree.pci(CARD), "1-1")
    (device / "descriptors").write_bytes(bytes.fromhex(f"1201{'00' * 16} 0904000001{kind}00 00"))
    assert read_devices(tree.root)[-1].is_network is is_network
