"""Rewrites a guest's definition for the target of a migration. No I/O.

The target's QEMU must match the source's device for device, so only host-specific paths and
networks change. A resource without an equivalent on the target blocks the migration, because it
would otherwise be lost silently.
"""

from __future__ import annotations

from functools import partial
from pathlib import PurePosixPath
from xml.etree.ElementTree import Element, fromstring, tostring

from blixard.hypervisor.contract.migration import Berth
from blixard.hypervisor.libvirt.xml.disks import CDROM, DRIVERS, is_volume, target, volume_name
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, Cache
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.hypervisor.libvirt.xml.nics import USER, interfaces, read_card
from blixard.model.errors import BlixardError, Code

_MARK = f"metadata/{{{NAMESPACE}}}domain"
_LOGS = ("devices/serial/log", "devices/console/log")


def at_berth(xml: str, berth: Berth) -> str:
    """Return a live or persistent definition with the target's paths and networks.

    The name is unchanged, because libvirt renames a migrating guest itself. Raises
    FAILED_PRECONDITION, naming the resource, if the target has no equivalent.
    """
    root = fromstring(xml)  # noqa: S314 - trusted XML from libvirtd, which runs as root
    _move(root, berth)
    return tostring(root, encoding="unicode")


def snapshot_at_berth(xml: str, berth: Berth) -> str:
    """Return a snapshot's XML with the target's paths and networks in its definitions.

    Devices that the domain no longer has keep their old values. A revert then reports them missing.
    """
    root = fromstring(xml)  # noqa: S314 - as above
    for domain in (domain for tag in ("domain", "inactiveDomain") for domain in root.iterfind(tag)):
        name = domain.find("name")
        assert name is not None, "every domain has a name element"
        name.text = berth.name
        _leave_out_implied(domain)
        _move(domain, berth, strict=False)
    return tostring(root, encoding="unicode")


def _leave_out_implied(domain: Element) -> None:
    """Remove the machine's built-in watchdog, which newer libvirt records and older rejects.

    libvirt does the same automatically for a live migration.
    """
    devices = domain.find("devices")
    assert devices is not None, "every domain has a devices element"
    for watchdog in devices.findall("watchdog[@model='itco']"):
        devices.remove(watchdog)


def _move(root: Element, berth: Berth, *, strict: bool = True) -> None:
    mark = root.find(_MARK)
    if mark is None:
        raise _stuck("its definition has no Blixard metadata")
    files = _Files(mark.get("directory", ""), berth.directory)
    mark.set("directory", berth.directory)
    mark.set("owner", berth.owner)
    # Each host generates its own labels, and refuses those of a security driver that it lacks.
    for label in root.findall("seclabel"):
        if label.get("type", "dynamic") == "dynamic" or label.get("model") == "none":
            root.remove(label)
    moves = [partial(_move_disk, disk, files, berth) for disk in root.iterfind("devices/disk")]
    moves += [partial(_move_card, mac, card, berth) for mac, card in interfaces(root).items()]
    for move in moves:
        try:
            move()
        except BlixardError:
            if strict:
                raise
    for log in (log for path in _LOGS for log in root.iterfind(path)):
        log.set("file", files.moved(log.get("file", ""), "its console log"))
    nvram = root.find("os/nvram")
    if nvram is not None and nvram.text:
        nvram.text = files.moved(nvram.text, "its UEFI variables file")


_OF_THE_HOST = {
    "hostdev": "a host passthrough device",
    "filesystem": "a shared host directory",
    "shmem": "a shared memory device",
    "redirdev": "a redirected USB device",
}


def what_stays(xml: str) -> str:
    """Return why a running guest is tied to this host; '' if it can be migrated."""
    root = fromstring(xml)  # noqa: S314 - as above
    for device in root.iterfind("devices/*"):
        if device.tag in _OF_THE_HOST:
            return f"it has {_OF_THE_HOST[device.tag]}"
    if root.find("devices/tpm/backend[@type='passthrough']") is not None:
        # an emulated TPM's state migrates with the memory
        return "it uses the host's TPM (passthrough)"
    for disk in root.iterfind("devices/disk"):
        if disk.get("type") != "file":
            return f"its disk {target(disk)} is not a file"
    return ""


class _Files:
    """Maps paths from a domain's directory on the source to its directory on the target."""

    def __init__(self, old: str, new: str) -> None:
        self._old = PurePosixPath(old)
        self._new = PurePosixPath(new)

    def moved(self, path: str, what: str) -> str:
        """Return the target's path for a file in the domain's directory."""
        if PurePosixPath(path).parent != self._old:
            raise _stuck(f"{what}, {path}, is outside the domain directory {self._old}")
        return str(self._new / PurePosixPath(path).name)


def _move_disk(disk: Element, files: _Files, berth: Berth) -> None:
    name, source = target(disk), disk.find("source")
    if source is None:
        return  # a drive without a disc
    if name in {CDROM, DRIVERS}:
        disc = berth.cdrom_path if name == CDROM else berth.drivers_path
        if not disc:
            raise _stuck("its CD-ROM drive still contains a disc that is to be ejected")
        source.set("file", disc)
        return
    if is_volume(disk):
        volume = volume_name(disk)
        if volume not in berth.volumes:
            raise _stuck(f"it still has volume {volume}, which is to be detached")
        source.set("file", berth.volumes[volume])
    else:
        source.set("file", files.moved(source.get("file", ""), f"its disk {name}"))
    if name == ROOT_DISK:
        _move_base(disk, berth)
    driver = disk.find("driver")
    if driver is not None and "cache" in driver.attrib:
        driver.set("cache", (Cache.NONE if berth.direct_io else Cache.WRITEBACK).value)


def _move_base(disk: Element, berth: Berth) -> None:
    base = disk.find("backingStore/source")
    if base is None:
        raise _stuck("its definition does not specify the backing file of its root disk")
    base.set("file", berth.base_path)


def _move_card(mac: str, element: Element, berth: Berth) -> None:
    """Point a NIC at the target's network. Keep its PCI address; the target names the tap."""
    if mac not in berth.cards:
        raise _stuck(f"it still has NIC {mac}, which is to be removed")
    kind, source = berth.cards[mac]
    if (read_card(element).kind == USER) != (kind == USER):
        raise _stuck(f"NIC {mac} would switch between the user network and another network")
    element.set("type", kind)
    for tag in ("source", "target", "actual"):
        for part in element.findall(tag):
            element.remove(part)
    if source:
        element.insert(1, Element("source", {kind: source}))  # after the MAC, as in generated XML


def _stuck(why: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"the guest cannot be live-migrated: {why}")
