"""Volumes and the CD-ROM drive of a running guest. Every function blocks and may raise
libvirtError; a ``running`` or ``domain`` is a virDomain.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element, fromstring, tostring

import libvirt

from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import DiskBus
from blixard.vm.backend import Cdrom, Disk, Domain
from blixard.vm.libvirt import disks_xml
from blixard.vm.libvirt.domain_xml import Cache
from blixard.vm.libvirt.errors import RETRY_AFTER_SECONDS
from blixard.vm.volume_files import usable_size

# A guest is given five seconds by libvirt for each disk; the call has to end before its caller's.
_DETACHING_SECONDS = 15.0
_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE


def update_disks(running: Any, domain: Domain, cache: Cache) -> None:
    """Detach, attach, and change the disc, until the running guest has what is wanted.

    Raises UNAVAILABLE, naming the volumes, where the guest has not let go of all, or of the
    disc: it may yet. FAILED_PRECONDITION where it has no room for another disk.
    """
    root = _live(running)
    wanted = {disk.path: disk for disk in domain.disks}
    there = dict(disks_xml.volumes(root))
    held = _detach(running, {path: there[path] for path in there.keys() - wanted.keys()})
    for disk in domain.disks:
        if disk.path not in there:
            _attach(running, disk, cache)
    held += _change_disc(running, domain.cdrom)
    if disks_xml.has_drive(root, disks_xml.DRIVERS):  # else it comes with the next start
        held += _change_disc(running, domain.drivers, disks_xml.DRIVERS)
    if held:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the guest of {domain.name} has not let go of {', '.join(held)} yet: "
            "unmount there what it holds, or restart it",
            retry_after=RETRY_AFTER_SECONDS,
        )


def check_volumes(domain: Any) -> None:
    """Raises FAILED_PRECONDITION, naming the file, for a volume that a start would fail on."""
    root = _parsed(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    for path, disk in disks_xml.volumes(root):
        try:
            usable_size(Path(path))
        except BlixardError as error:
            raise BlixardError(
                error.code, f"volume {disks_xml.volume_name(disk)}: {error.message}"
            ) from error


def has_volumes(domain: Any) -> bool:
    """Whether the definition has volumes."""
    root = _parsed(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    return any(True for _ in disks_xml.volumes(root))


def resize_live(domain: Any, path: str, size_bytes: int) -> bool:
    """Grow a volume that a running guest has; False where it does not run with it."""
    if not domain.isActive():
        return False
    disk = dict(disks_xml.volumes(_live(domain))).get(path)
    if disk is None:
        return False
    domain.blockResize(disks_xml.target(disk), size_bytes, libvirt.VIR_DOMAIN_BLOCK_RESIZE_BYTES)
    return True


def _detach(running: Any, leaving: dict[str, Element]) -> list[str]:
    """Unplug; the volumes that the guest still has afterwards."""
    until = time.monotonic() + _DETACHING_SECONDS
    for path in sorted(leaving):
        if time.monotonic() > until:
            break
        try:
            running.detachDeviceFlags(_text(leaving[path]), _LIVE)
        except libvirt.libvirtError:
            # Asked before and not answered, or gone by now: what is still there tells.
            if not running.isActive():
                return []
    if not leaving:
        return []
    left = dict(disks_xml.volumes(_live(running)))
    still = sorted(leaving.keys() & left.keys())
    return [f"volume {disks_xml.volume_name(left[path])}" for path in still]


def _attach(running: Any, disk: Disk, cache: Cache) -> None:
    usable_size(Path(disk.path))
    root = _live(running)
    bus = disks_xml.bus_of(root)
    if bus is DiskBus.SATA:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the running guest has SATA disks: restart it to attach volume {disk.name}",
        )
    element = disks_xml.disk_element(disk, disks_xml.free_target(root), cache.value, bus)
    disks_xml.copy_queues(root, element)
    try:
        running.attachDeviceFlags(_text(element), _LIVE)
    except libvirt.libvirtError as error:
        if "PCI" not in str(error):  # in all languages of libvirt
            raise
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the running guest has no port left for volume {disk.name}: restart it to attach it",
        ) from error


def _change_disc(running: Any, cdrom: Cdrom | None, drive: str = disks_xml.CDROM) -> list[str]:
    """Eject and insert; what the guest holds on to, in words."""
    root = _live(running)
    if disks_xml.disc(root, drive) == ("" if cdrom is None else cdrom.path):
        return []
    if not disks_xml.has_drive(root, drive):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the running guest has no CD-ROM drive: restart it to get one",
        )
    try:
        running.updateDeviceFlags(_text(disks_xml.cdrom_element(cdrom, drive)), _LIVE)
    except libvirt.libvirtError as error:
        # A guest locks the tray while the disc is mounted, which QEMU says in words alone.
        if "tray" not in str(error):
            raise
        return ["the disc in its CD-ROM drive"]
    return []


def _live(domain: Any) -> Element:
    return _parsed(domain.XMLDesc())


def _parsed(xml: str) -> Element:
    # S314 warns of hostile XML; this is libvirtd's answer, and libvirtd is root here.
    return fromstring(xml)  # noqa: S314


def _text(element: Element) -> str:
    return tostring(element, encoding="unicode")
