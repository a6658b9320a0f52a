"""Rewrites a guest's definition for the target of a migration. No I/O.

The target's QEMU must match the source's device for device, so only host-specific paths and
networks change. If a resource has no equivalent on the target, the migration is refused, so that
the guest does not lose the resource silently.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path, PurePosixPath
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from blixard.hypervisor.contract.migration import TargetLayout
from blixard.hypervisor.host.layout import (
    VmFiles,
    is_in_pool,
    is_overlay,
    is_shared,
)
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.xml.cpu_placement import set_placement
from blixard.hypervisor.libvirt.xml.cpu_share import remove_weight
from blixard.hypervisor.libvirt.xml.disks import (
    CDROM,
    DRIVERS,
    disk_paths,
    is_volume,
    lacks_direct_io,
    set_cache_mode,
    target,
    volume_name,
    volumes,
)
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, root_disk_path
from blixard.hypervisor.libvirt.xml.ignition import FW_CFG_FILES
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.hypervisor.libvirt.xml.nics import USER, interfaces, read_nic, set_source
from blixard.hypervisor.libvirt.xml.rbd import rbd_sources, source_path
from blixard.hypervisor.libvirt.xml.root_disk import base_element, has_base
from blixard.hypervisor.libvirt.xml.snapshot_disks import set_disk_paths
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

_MARK = f"metadata/{{{NAMESPACE}}}domain"
_LOGS = ("devices/serial/log", "devices/console/log")


def relocate_domain(
    xml: str, layout: TargetLayout, *, disks_sent: bool = False, is_arriving: bool = False
) -> str:
    """Return a live or persistent definition with the target's paths and networks.

    The name is unchanged, because libvirt renames a migrating guest itself. Raises
    FAILED_PRECONDITION, naming the resource, if the target has no equivalent.

    :param disks_sent: whether the disk files were sent to the target before the migration. The
        guest then writes to temporary overlays, which the returned definition omits.
    :param is_arriving: whether the target starts the guest from this definition now.
    """
    root = from_xml(xml)
    if layout.live and remove_overlays(root) != (disks_sent or bool(layout.since)):
        # With the wrong disks on the target, the guest would arrive with parts of its data missing.
        raise _not_migratable_error("the disks on the source and on the target do not match")
    _relocate(root, layout)
    if is_arriving:
        set_placement(root, layout.cpu_placement, with_shared=True)
    missing = sorted(layout.volumes.keys() - {volume_name(disk) for _, disk in volumes(root)})
    if layout.live and (uncopied := [v for v in missing if not is_shared(layout.volumes[v])]):
        # libvirt copies only the guest's disks, so the volume would be empty on the target.
        raise _not_migratable_error(f"it lacks volume {uncopied[0]}: restart the VM to attach it")
    return to_xml(root)


def disks_to_copy(
    xml: str, is_exported: Callable[[str], bool] = lambda path: False
) -> list[str] | None:
    """Return the device names (vda, ...) of the writable disks that are not on shared storage.

    Return None if no disk is on shared storage. libvirt then needs no list, and copies all writable
    disks.

    :param is_exported: returns whether other hosts read a shared disk through this host's cache.
    """
    root = from_xml(xml)
    if not any(map(is_shared, disk_paths(root))):
        return None
    copied = []
    for disk in root.iterfind("devices/disk[source]"):
        if not is_shared(path := source_path(disk.findall("source")[0])):
            copied += [target(disk)] if disk.find("readonly") is None else []
        elif lacks_direct_io(disk, path) and not is_exported(path):
            raise _not_migratable_error(f"its shared disk {target(disk)} uses the host's cache")
    return copied


def remove_overlays(root: Element) -> bool:
    """Replace each temporary overlay with the disk below it. Return whether there was one."""
    found = False
    for disk in root.iterfind("devices/disk"):
        source, below = disk.find("source"), disk.find("backingStore")
        if source is not None and below is not None and is_overlay(Path(source.get("file", ""))):
            disk.remove(source)
            disk.remove(below)
            disk.extend(part for part in below if part.tag in {"source", "backingStore"})
            for driver in disk.iterfind("driver"):
                driver[:] = below.findall("format/metadata_cache")
            found = True
    return found


def relocate_snapshot(xml: str, layout: TargetLayout) -> str:
    """Return a snapshot's XML with the target's paths and networks in its definitions.

    If the snapshot has a device that was since removed from the domain, that device keeps the
    source's path or network. A revert to the snapshot then reports that resource as missing.
    """
    root = from_xml(xml)
    # The metadata may date from before a disk moved to another pool.
    if any(is_in_pool(root_disk_path(saved)) for saved in root.iterfind("domain")):
        layout = replace(
            layout, root_path=layout.root_path or str(VmFiles(Path(layout.directory)).disk)
        )
    set_disk_paths(root, {"": layout.root_path, **layout.volumes})
    for domain in (domain for tag in ("domain", "inactiveDomain") for domain in root.iterfind(tag)):
        name = domain.find("name")
        assert name is not None, "every domain has a name element"
        name.text = layout.name
        _remove_implicit_watchdog(domain)
        _remove_firmware_selection(domain)
        _relocate(domain, layout, strict=False)
    return to_xml(root)


def with_domain_name(xml: str, name: str) -> str:
    """Return a snapshot's XML for a domain that was defined again, possibly under another name."""
    root = from_xml(xml)
    for element in (*root.iterfind("domain/name"), *root.iterfind("inactiveDomain/name")):
        element.text = name
    return to_xml(root)


def _remove_implicit_watchdog(domain: Element) -> None:
    """Remove the machine's built-in watchdog from a definition.

    Newer versions of libvirt add this watchdog to the XML, and older versions reject it. For a live
    migration, libvirt removes the watchdog automatically.
    """
    devices = domain.find("devices")
    assert devices is not None, "every domain has a devices element"
    for watchdog in devices.findall("watchdog[@model='itco']"):
        devices.remove(watchdog)


def _remove_firmware_selection(domain: Element) -> None:
    """Remove the automatic firmware selection from a definition that names its firmware.

    Newer versions of libvirt write both, and older versions reject that combination.
    """
    for system in domain.iterfind("os[@firmware]"):
        if system.findtext("loader"):
            del system.attrib["firmware"]
            for features in system.findall("firmware"):
                system.remove(features)


def _relocate(root: Element, layout: TargetLayout, *, strict: bool = True) -> None:
    mark = root.find(_MARK)
    if mark is None:
        raise _not_migratable_error("its definition has no Blixard metadata")
    mapper = _PathMapper(mark.get("directory", ""), layout.directory)
    mark.set("directory", layout.directory)
    mark.set("owner", layout.owner)
    remove_weight(root)  # The target applies it again after the move.
    set_placement(root, layout.cpu_placement)
    # Remove the security labels. Each host generates its own, and refuses the labels of a security
    # driver that it lacks.
    for label in root.findall("seclabel"):
        if label.get("type", "dynamic") == "dynamic" or label.get("model") == "none":
            root.remove(label)
    relocations = [
        partial(_relocate_disk, disk, mapper, layout) for disk in root.iterfind("devices/disk")
    ]
    relocations += [
        partial(_relocate_nic, mac, nic, layout) for mac, nic in interfaces(root).items()
    ]
    for relocate in relocations:
        try:
            relocate()
        except BlixardError:
            if strict:
                raise
    for log in (log for path in _LOGS for log in root.iterfind(path)):
        log.set("file", mapper.translate(log.get("file", ""), "its console log"))
    for entry in root.iterfind(FW_CFG_FILES):
        if PurePosixPath(path := entry.get("file", "")).name == VmFiles(Path()).ignition.name:
            entry.set("file", mapper.translate(path, "its Ignition configuration"))
    nvram = root.find("os/nvram")
    if nvram is not None and nvram.text:
        nvram.text = mapper.translate(nvram.text, "its UEFI variables file")


_HOST_DEVICES = {
    "hostdev": "a host passthrough device",
    "filesystem": "a shared host directory",
    "shmem": "a shared memory device",
    "redirdev": "a redirected USB device",
}


def host_dependency(xml: str) -> str:
    """Return why a running guest is tied to this host; '' if it can be migrated."""
    root = from_xml(xml)
    for device in root.iterfind("devices/*"):
        if device.tag in _HOST_DEVICES:
            return f"it has {_HOST_DEVICES[device.tag]}"
    if root.find("devices/tpm/backend[@type='passthrough']") is not None:
        # Only a passthrough TPM is a problem. An emulated TPM's state migrates with the memory.
        return "it uses the host's TPM (passthrough)"
    for disk in root.iterfind("devices/disk"):
        if disk.get("type") != "file" and not rbd_sources(disk):
            return f"its disk {target(disk)} is not a file"
    return ""


class _PathMapper:
    """Maps paths from a domain's directory on the source to its directory on the target."""

    def __init__(self, old: str, new: str) -> None:
        self._old = PurePosixPath(old)
        self._new = PurePosixPath(new)

    def translate(self, path: str, description: str) -> str:
        """Return the target's path for a file in the domain's directory."""
        if PurePosixPath(path).parent != self._old:
            raise _not_migratable_error(
                f"{description}, {path}, is outside the domain directory {self._old}"
            )
        return str(self._new / PurePosixPath(path).name)


def _relocate_disk(disk: Element, mapper: _PathMapper, layout: TargetLayout) -> None:
    name, source = target(disk), disk.find("source")
    if source is None:
        return  # a drive without a disc
    if name in {CDROM, DRIVERS}:
        disc = layout.cdrom_path if name == CDROM else layout.drivers_path
        if not disc:
            raise _not_migratable_error(
                "its CD-ROM drive still contains a disc that is to be ejected"
            )
        source.set("file", disc)
        return
    if is_volume(disk):
        volume = volume_name(disk)
        if volume not in layout.volumes:
            raise _not_migratable_error(f"it still has volume {volume}, which is to be detached")
        path = layout.volumes[volume]
    elif name == ROOT_DISK and layout.root_path:
        path = layout.root_path
    else:
        path = mapper.translate(source_path(source), f"its disk {name}")
    if path != source_path(source) and (is_shared(path) or is_shared(source_path(source))):
        raise _not_migratable_error(f"the hosts disagree about the pool of its disk {name}")
    if is_rbd(path):
        return
    source.set("file", path)
    if name == ROOT_DISK:
        _relocate_base(disk, layout)
    set_cache_mode(disk, buffered=path in layout.buffered_disks)


def _relocate_base(disk: Element, layout: TargetLayout) -> None:
    if not has_base(disk) and (end := disk.find("backingStore")) is not None:
        # The disk has moved out of an RBD pool while the guest was running. Its file is complete
        # without the base image, but the target's new file is not.
        disk[list(disk).index(end)] = base_element(layout.base_path, layout.base_format)
    base = disk.find("backingStore/source")
    if base is None:
        raise _not_migratable_error(
            "its definition does not specify the backing file of its root disk"
        )
    base.set("file", layout.base_path)


def _relocate_nic(mac: str, element: Element, layout: TargetLayout) -> None:
    """Point a NIC at the target's network.

    The PCI address is kept. The name of the tap device is removed, because the target chooses its
    own.
    """
    if mac not in layout.cards:
        raise _not_migratable_error(f"it still has NIC {mac}, which is to be removed")
    kind, source = layout.cards[mac]
    if (read_nic(element).kind == USER) != (kind == USER):
        raise _not_migratable_error(
            f"NIC {mac} would switch between the user network and another network"
        )
    set_source(element, kind, source)


def _not_migratable_error(reason: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"the guest cannot be live-migrated: {reason}")
