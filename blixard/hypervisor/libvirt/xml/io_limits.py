"""Writes and reads a guest's I/O limits in domain XML. No I/O.

The functions ``*_parameters`` return the same values for libvirt's calls on a running guest.

Source: https://libvirt.org/formatdomain.html#hard-drives-floppy-disks-cdroms (``iotune``) and
https://libvirt.org/formatnetwork.html#quality-of-service
"""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.libvirt.xml.disks import is_volume, target, volume_name
from blixard.hypervisor.libvirt.xml.nics import USER, interfaces
from blixard.hypervisor.libvirt.xml.root_disk import ROOT_DISK
from blixard.model.volume import MIB

THROTTLE_GROUP = "blixard"
"""The disks of one QEMU throttle group share one budget. Each QEMU process has its own groups."""

_KILOBYTES_PER_MBIT = 125  # libvirt passes the rate to tc, whose kilobyte has 1000 bytes
_DIRECTIONS = ("inbound", "outbound")


def add_io_limits(root: Element, limits: IoLimits) -> None:
    """Add the limits to a definition's disks and NICs. Add nothing if there is no limit."""
    for disk in limited_disks(root):
        add_disk_limits(disk, limits)
    if limits.network_mbit_per_second:
        for nic in limited_nics(root).values():
            bandwidth = SubElement(nic, "bandwidth")
            for direction in _DIRECTIONS:
                SubElement(bandwidth, direction, average=str(_average(limits)))


def add_disk_limits(disk: Element, limits: IoLimits) -> None:
    """Put a disk into its throttle group, if the disk has a limit."""
    if values := _iotune(disk, limits):
        iotune = SubElement(disk, "iotune")
        for name, value in values.items():
            SubElement(iotune, name).text = value


def limited_disks(root: Element) -> Iterator[Element]:
    """Yield the root disk and the volumes.

    The cloud-init seed and the CD-ROMs are read-only and use the host's page cache, so they
    are not limited.
    """
    for disk in root.iterfind("devices/disk"):
        if target(disk) == ROOT_DISK or is_volume(disk):
            yield disk


def limited_nics(root: Element) -> dict[str, Element]:
    """Return the NICs that have a tap device for the host to shape, by MAC."""
    return {mac: nic for mac, nic in interfaces(root).items() if nic.get("type") != USER}


def has_disk_limits(disk: Element, limits: IoLimits) -> bool:
    """Return whether a disk has exactly the given limits."""
    return {value.tag: value.text for value in disk.iterfind("iotune/*")} == _iotune(disk, limits)


def has_network_limit(nic: Element, limits: IoLimits) -> bool:
    """Return whether a NIC has exactly the given limit in both directions."""
    current = {rate.tag: rate.get("average") for rate in nic.iterfind("bandwidth/*")}
    average = _average(limits)
    return current == (dict.fromkeys(_DIRECTIONS, str(average)) if average else {})


def disk_parameters(disk: Element, limits: IoLimits) -> dict[str, int | str]:
    """Return the parameters of virDomainSetBlockIoTune. Zeros remove a disk from its group."""
    group, (mib_per_second, iops) = THROTTLE_GROUP, (limits.disk_mib_per_second, limits.disk_iops)
    if is_volume(disk) and (own := dict(limits.volumes).get(volume_name(disk))):
        group, (mib_per_second, iops) = f"{THROTTLE_GROUP}-{volume_name(disk)}", own
    rates: dict[str, int | str] = {"total_bytes_sec": mib_per_second * MIB, "total_iops_sec": iops}
    return rates | {"group_name": group} if any(rates.values()) else rates


def network_parameters(limits: IoLimits) -> dict[str, int]:
    """Return the parameters of virDomainSetInterfaceParameters. Zeros remove the limit."""
    return {f"{direction}.average": _average(limits) for direction in _DIRECTIONS}


def _iotune(disk: Element, limits: IoLimits) -> dict[str, str]:
    return {name: str(value) for name, value in disk_parameters(disk, limits).items() if value}


def _average(limits: IoLimits) -> int:
    return limits.network_mbit_per_second * _KILOBYTES_PER_MBIT
