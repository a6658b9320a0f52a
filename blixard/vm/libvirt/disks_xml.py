"""Volumes and the CD-ROM drive in domain XML. Pure.

Source: https://libvirt.org/formatdomain.html#hard-drives-floppy-disks-cdroms
"""

from __future__ import annotations

from collections.abc import Iterator
from string import ascii_lowercase
from xml.etree.ElementTree import Element, SubElement

from blixard.model.hardware import DiskBus
from blixard.model.validate import disk_serial
from blixard.vm.backend import Cdrom, Disk, Domain
from blixard.vm.libvirt.hardware_xml import connect

CDROM, DRIVERS = "sda", "sdb"
_ALIAS = "ua-volume-"  # libvirt keeps names that begin with "ua-" as they are given
_TARGETS = tuple(f"vd{letter}" for letter in ascii_lowercase[2:])


def add_disks(devices: Element, disks: tuple[Disk, ...], cache: str, bus: DiskBus) -> None:
    """The volumes, from the first target after the root disk's and the seed's."""
    for target, disk in zip(_TARGETS, disks, strict=False):
        devices.append(disk_element(disk, target, cache, bus))


def disk_element(disk: Disk, target: str, cache: str, bus: DiskBus = DiskBus.VIRTIO) -> Element:
    """One volume. Its alias marks it as ours and says which it is."""
    element = Element("disk", type="file", device="disk")
    SubElement(
        element,
        "driver",
        name="qemu",
        type="qcow2",
        cache=cache,
        error_policy="stop",
        discard="unmap",
    )
    SubElement(element, "source", file=disk.path)
    SubElement(element, "backingStore")
    connect(element, target, bus)
    if disk.read_only:
        SubElement(element, "readonly")
    SubElement(element, "serial").text = disk_serial(disk.name)
    SubElement(element, "alias", name=_ALIAS + disk.name)
    return element


def copy_queues(root: Element, disk: Element) -> None:
    """Give a disk as many queues as the running guest's others have, where that is said."""
    queues = root.find("devices/disk/driver[@queues]")
    driver = disk.find("driver")
    if queues is not None and driver is not None:
        driver.set("queues", queues.get("queues", ""))


def add_drives(devices: Element, domain: Domain) -> None:
    """The drive, with or without a disc, that the guest boots from after its root disk; and one for
    drivers, where there are any.
    """
    devices.append(cdrom_element(domain.cdrom))
    if domain.drivers is not None:
        devices.append(cdrom_element(domain.drivers, DRIVERS))


def cdrom_element(cdrom: Cdrom | None, drive: str = CDROM) -> Element:
    """A drive. The image is shared with others and never handed to one."""
    element = Element("disk", type="file", device="cdrom")
    SubElement(element, "driver", name="qemu", type="raw")
    if cdrom is not None:
        source = SubElement(element, "source", file=cdrom.path)
        SubElement(source, "seclabel", model="dac", relabel="no")
    SubElement(element, "target", dev=drive, bus="sata")
    SubElement(element, "readonly")
    if drive == CDROM:
        SubElement(element, "boot", order="2")
    return element


def volumes(root: Element) -> Iterator[tuple[str, Element]]:
    """The volumes in a domain's XML, by the paths of their files."""
    for disk in root.iterfind("devices/disk"):
        source = disk.find("source")
        if source is not None and is_volume(disk):
            yield source.get("file", ""), disk


def is_volume(disk: Element) -> bool:
    """Whether a disk is a volume of ours."""
    alias = disk.find("alias")
    return alias is not None and alias.get("name", "").startswith(_ALIAS)


def volume_name(disk: Element) -> str:
    """The name of the volume that a disk of ours is."""
    alias = disk.find("alias")
    assert alias is not None, "volumes() gives only such"
    return alias.get("name", "").removeprefix(_ALIAS)


def target(disk: Element) -> str:
    """The name of a disk in its domain, as ``vdc``."""
    found = disk.find("target")
    return "" if found is None else found.get("dev", "")


def free_target(root: Element) -> str:
    """The first name that no disk of the domain has."""
    taken = {target(disk) for disk in root.iterfind("devices/disk")}
    return next(name for name in _TARGETS if name not in taken)


def disc(root: Element, drive: str = CDROM) -> str:
    """The path of the image in the CD-ROM drive; empty without a disc, or a drive."""
    for disk in root.iterfind("devices/disk"):
        if target(disk) == drive:
            source = disk.find("source")
            return "" if source is None else source.get("file", "")
    return ""


def has_drive(root: Element, drive: str = CDROM) -> bool:
    """Whether the domain has our CD-ROM drive; guests of earlier versions have none."""
    return any(target(disk) == drive for disk in root.iterfind("devices/disk"))


def bus_of(root: Element) -> DiskBus:
    """What a domain's disks are connected by, as its root disk is."""
    found = root.find("devices/disk/target[@dev='vda']")
    named = "" if found is None else found.get("bus", "")
    return next((bus for bus in DiskBus if bus.value == named), DiskBus.VIRTIO)
