"""Writes and reads volumes and CD-ROM drives in domain XML. No I/O.

Source: https://libvirt.org/formatdomain.html#hard-drives-floppy-disks-cdroms
"""

from __future__ import annotations

from collections.abc import Iterator
from string import ascii_lowercase
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.host.layout import is_shared, is_shared_file
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.xml.boot import set_boot_order
from blixard.hypervisor.libvirt.xml.hardware import set_disk_target
from blixard.hypervisor.libvirt.xml.machine import read_sizes
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.model.hardware import BootDevice, DiskBus
from blixard.model.syntax.validate import disk_serial

CDROM, DRIVERS = "sda", "sdb"
_ALIAS = "ua-volume-"  # libvirt preserves aliases that begin with "ua-"
TARGETS = tuple(f"vd{letter}" for letter in ascii_lowercase[2:])


def add_disks(devices: Element, disks: tuple[Disk, ...], cache: str, bus: DiskBus) -> None:
    """Add the volumes from vdc onwards. The root disk is vda, and the cloud-init seed is vdb."""
    for target, disk in zip(TARGETS, disks, strict=False):
        devices.append(disk_element(disk, target, cache, disk.bus or bus))


def disk_element(disk: Disk, target: str, cache: str, bus: DiskBus = DiskBus.VIRTIO) -> Element:
    """Return a volume's element.

    The element's alias marks it as a Blixard volume and holds its name.
    """
    element = writable_disk(disk.path, cache)
    element.append(source_element(disk.path))
    set_io_mode(element)
    SubElement(element, "backingStore")
    set_disk_target(element, target, bus)
    if disk.read_only:
        SubElement(element, "readonly")
    SubElement(element, "serial").text = disk_serial(disk.original_name or disk.name)
    SubElement(element, "alias", name=_ALIAS + disk.name)
    return element


def writable_disk(path: str, cache: str) -> Element:
    """Return the element of a root disk or a volume, with only its driver.

    An RBD disk never uses a cache on the host, so a write that the guest has completed is in Ceph.
    """
    disk = Element("disk", type=disk_type(path), device="disk")
    SubElement(
        disk,
        "driver",
        name="qemu",
        type=disk_format(path),
        cache="none" if is_rbd(path) else cache,
        error_policy="stop",  # a full disk or a failed read pauses the guest
        discard="unmap",
    )
    return disk


def disk_type(path: str) -> str:
    """Return libvirt's type of the disk at `path`."""
    return "network" if is_rbd(path) else "file"


def disk_format(path: str) -> str:
    """Return the format of the disk at `path`."""
    return "raw" if is_rbd(path) else "qcow2"


def source_element(path: str) -> Element:
    """Return a disk's source.

    libvirt must not change the owner of a disk on shared storage: see
    `blixard.hypervisor.libvirt.domain.shared_disks`.
    """
    if (name := rbd_names.parse(path)) is not None:
        return Element("source", protocol="rbd", name=name.spec)
    source = Element("source", file=path)
    if is_shared(path):
        SubElement(source, "seclabel", model="dac", relabel="no")
    return source


def set_cache_mode(disk: Element, *, buffered: bool) -> None:
    """Select the page cache or O_DIRECT, and the matching AIO mode, for a root disk or a volume."""
    if (driver := disk.find("driver[@cache]")) is not None:
        driver.set("cache", "writeback" if buffered else "none")
        set_io_mode(disk)


def set_io_mode(disk: Element) -> None:
    """Select native AIO for a file that QEMU opens with O_DIRECT.

    Native AIO is faster than QEMU's default, a thread pool, and a shared pool depends on it: a
    killed QEMU keeps its image lock until its writes have ended, so an NFS 4 client discards those
    writes if the lock is lost. With the thread pool, the client sends them even after another host
    has taken the image over.
    """
    driver, source = disk.find("driver"), disk.find("source")
    if driver is None or source is None:
        return
    if driver.get("cache") != "none":
        if driver.get("io") == "native":  # QEMU refuses native AIO without O_DIRECT.
            del driver.attrib["io"]
    elif source.get("file"):
        driver.set("io", "native")


def lacks_direct_io(disk: Element, path: str) -> bool:
    """Return whether a disk at `path` would keep shared data in the host's page cache.

    A network disk has its cache inside QEMU, which flushes that cache before a migration.
    """
    return is_shared_file(path) and disk.find("driver[@cache='none']") is None


def use_thread_pool(disk: Element) -> None:
    """Give up native AIO, unless the disk is in a shared pool, which depends on it."""
    driver, source = disk.find("driver"), disk.find("source")
    if driver is not None and source is not None and not is_shared(source_path(source)):
        driver.attrib.pop("io", None)


def disk_paths(root: Element) -> list[str]:
    """Return the paths of all disks and drives in a domain's XML."""
    return [source_path(source) for source in root.iterfind("devices/disk/source")]


def find_disk(root: Element, path: str) -> Element | None:
    """Return the element of the disk at `path` in a domain's XML, or None."""
    disks = root.iterfind("devices/disk")
    return next((disk for disk in disks if path in map(source_path, disk.iterfind("source"))), None)


def copy_queues(root: Element, disk: Element) -> None:
    """Give a virtio disk the queue count of the running guest's other disks, if they specify one.

    If the root disk is on another bus, there may be no count to copy. The disk then gets one queue
    for each vCPU, because QEMU's default could differ on a migration's target.
    """
    queues = root.find("devices/disk/driver[@queues]")
    driver = disk.find("driver")
    if driver is None or disk.find("target[@bus='virtio']") is None:
        return
    if queues is not None:
        driver.set("queues", queues.get("queues", ""))
    elif disk_bus(root) is not DiskBus.VIRTIO:
        driver.set("queues", str(read_sizes(root)["vcpus"]))


def add_drives(devices: Element, domain: Domain) -> None:
    """Add the CD-ROM drive, and a second drive if the domain has a disc with drivers."""
    drive = cdrom_element(domain.cdrom)
    set_boot_order(drive, domain, BootDevice.CDROM)
    devices.append(drive)
    if domain.drivers is not None:
        devices.append(cdrom_element(domain.drivers, DRIVERS))


def cdrom_element(cdrom: Cdrom | None, drive: str = CDROM) -> Element:
    """Return a CD-ROM drive's element. Domains share the image, so libvirt must not chown it."""
    element = Element("disk", type="file", device="cdrom")
    SubElement(element, "driver", name="qemu", type="raw")
    if cdrom is not None:
        source = SubElement(element, "source", file=cdrom.path)
        SubElement(source, "seclabel", model="dac", relabel="no")
    SubElement(element, "target", dev=drive, bus="sata")
    SubElement(element, "readonly")
    return element


def media_change_element(root: Element, cdrom: Cdrom | None, drive: str) -> Element:
    """Return the element that changes the disc of a running guest, whose live XML is `root`.

    libvirt refuses the change unless the drive keeps the boot position that the guest started with.
    """
    element = cdrom_element(cdrom, drive)
    element.extend(root.findall(f"devices/disk/target[@dev='{drive}']/../boot"))
    return element


def volumes(root: Element) -> Iterator[tuple[str, Element]]:
    """Yield the path and element of each volume in a domain's XML."""
    for disk in root.iterfind("devices/disk"):
        source = disk.find("source")
        if source is not None and is_volume(disk):
            yield source_path(source), disk


def is_volume(disk: Element) -> bool:
    """Return whether a disk is a Blixard volume."""
    alias = disk.find("alias")
    return alias is not None and alias.get("name", "").startswith(_ALIAS)


def volume_name(disk: Element) -> str:
    """Return the name of the volume that a disk element represents."""
    alias = disk.find("alias")
    assert alias is not None, "volumes() yields only disks with an alias"
    return alias.get("name", "").removeprefix(_ALIAS)


def target(disk: Element) -> str:
    """Return a disk's target name, such as ``vdc``."""
    element = disk.find("target")
    return "" if element is None else element.get("dev", "")


def free_target(root: Element) -> str:
    """Return the first unused target name for a volume."""
    used = {target(disk) for disk in root.iterfind("devices/disk")}
    return next(name for name in TARGETS if name not in used)


def media_path(root: Element, drive: str = CDROM) -> str:
    """Return the path of the image in a CD-ROM drive; empty without a disc or drive."""
    for disk in root.iterfind("devices/disk"):
        if target(disk) == drive:
            source = disk.find("source")
            return "" if source is None else source.get("file", "")
    return ""


def has_drive(root: Element, drive: str = CDROM) -> bool:
    """Return whether the domain has the CD-ROM drive. Older Blixard versions defined none."""
    return any(target(disk) == drive for disk in root.iterfind("devices/disk"))


def disk_bus(root: Element) -> DiskBus:
    """Return the domain's disk bus, taken from its root disk."""
    element = root.find("devices/disk/target[@dev='vda']")
    bus_name = "" if element is None else element.get("bus", "")
    return next((bus for bus in DiskBus if bus.value == bus_name), DiskBus.VIRTIO)
