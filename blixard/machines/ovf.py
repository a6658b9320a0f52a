"""A machine in the Open Virtualization Format, as VMware and VirtualBox export it.

Sources: DMTF DSP0243 (OVF), and CIM_ResourceAllocationSettingData for the types of resources.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from urllib.parse import unquote
from xml.etree.ElementTree import Element

from blixard.machines.machine import (
    Card,
    Machine,
    Part,
    disc_left_out,
    left_out,
    number,
    unreadable,
    words,
)
from blixard.machines.text import attribute, decoded
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

_OTHER, _CPU, _MEMORY, _IDE, _CARD, _DISK = "1", "3", "4", "5", "10", "17"
_DRIVES = {"14", "15", "16"}
_LEFT_OUT = {"22": "the parallel port", "35": "the sound card"}
_ITEMS = {"Item", "StorageItem", "EthernetPortItem"}
_POWER = re.compile(r"byte(?:\*(2|10)\^(\d{1,2}))?")
_UNITS = {"kilobytes": 1 << 10, "megabytes": 1 << 20, "gigabytes": 1 << 30}
_UNITS |= {"kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30}
_SYSTEMS = (
    (r"srv|server|windows ?20\d\d", GuestOs.WINDOWS_SERVER),
    (r"windows ?11", GuestOs.WINDOWS_11),
    (r"windows ?(9_|9g|10)", GuestOs.WINDOWS_10),  # VMware calls it 9
)
_LINUX = re.compile(r"linux|ubuntu|debian|rhel|red ?hat|centos|sles|suse|fedora|photon")
_SUM = re.compile(r"(SHA1|SHA256|SHA512) ?\((.+)\) ?= ?([0-9a-f]+)", re.IGNORECASE)


def read(envelope: Element) -> Machine:
    """:raises BlixardError: INVALID_ARGUMENT."""
    systems = envelope.findall(".//VirtualSystem")
    if len(systems) != 1:
        raise unreadable(f"it has {len(systems)} machines: export one at a time")
    (system,) = systems
    items = _items(envelope, system)
    config = {
        one.get("key", ""): one.get("value", "").lower()
        for one in system.iterfind("VirtualHardwareSection/*[@key]")
    }
    named = _system_name(system)
    windows = re.search(r"\bwin", named) is not None
    uefi = config.get("firmware") == "efi"
    uefi |= attribute(system, "Machine/Hardware/Firmware", "type").startswith("EFI")
    secure = {config.get("bootOptions.efiSecureBootEnabled"), config.get("uefi.secureBoot.enabled")}
    memory = _only(items, _MEMORY, "memory")
    unit = _bytes(_text(memory, "AllocationUnits") or "MB")
    return Machine(
        name=_text(system, "Name") or system.get("id", ""),
        description=_text(system, "AnnotationSection/Annotation"),
        vcpus=number(_text(_only(items, _CPU, "CPUs"), "VirtualQuantity"), "the number of CPUs"),
        memory_mib=number(_text(memory, "VirtualQuantity"), "the memory") * unit >> 20,
        os=_os(named, windows=windows),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and "true" in secure,
        tpm=any("vtpm" in _text(one, "ResourceSubType") for one in _of(items, _OTHER)),
        hyperv=windows,
        clock=GuestClock.LOCAL if windows else GuestClock.UTC,
        screen=True,
        disks=_disks(envelope, system, items),
        cards=tuple(map(_card, _of(items, _CARD))),
        differences=tuple(_differences(envelope, system, items)),
    )


def sums(manifest: bytes) -> dict[str, tuple[str, str]]:
    """What a .mf file says: a file's name -> hashlib's name of the algorithm, and the sum.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    found = {}
    for place, line in enumerate(decoded(manifest).splitlines(), 1):
        if match := _SUM.fullmatch(line.strip()):
            found[match[2]] = (match[1].lower(), match[3].lower())
        elif line.strip():
            raise unreadable(f"line {place} of its .mf file is not as in SHA256(FILE)= SUM")
    return found


def _text(element: Element, path: str) -> str:
    return element.findtext(path, "").strip()


def _items(envelope: Element, system: Element) -> list[Element]:
    """The hardware; of an appliance that comes in several sizes, that of its default one."""
    sizes = envelope.findall("DeploymentOptionSection/Configuration")
    chosen = [one for one in sizes if one.get("default") in {"true", "1"}] or sizes
    size = chosen[0].get("id", "") if chosen else ""
    items = [
        one
        for one in system.iterfind("VirtualHardwareSection[1]/*")
        if one.tag in _ITEMS
        and one.get("bound", "normal") == "normal"
        and ("configuration" not in one.attrib or size in one.attrib["configuration"].split())
    ]
    return sorted(items, key=lambda one: "configuration" in one.attrib)


def _of(items: list[Element], kind: str) -> list[Element]:
    return [one for one in items if _text(one, "ResourceType") == kind]


def _only(items: list[Element], kind: str, what: str) -> Element:
    """The item of a kind; that of the chosen size comes last, and replaces the general one."""
    found = _of(items, kind)
    if not found:
        raise unreadable(f"its VirtualHardwareSection has no Item for the {what}")
    return found[-1]


def _bytes(unit: str) -> int:
    plain = "".join(unit.lower().split())
    if power := _POWER.fullmatch(plain):
        return int(int(power[1] or 1) ** int(power[2] or 0))
    if plain not in _UNITS:
        raise unreadable(f"the unit '{words(unit)}' is unknown: write it as byte * 2^20")
    return _UNITS[plain]


def _system_name(system: Element) -> str:
    said = (_text(system, f"OperatingSystemSection/{name}") for name in ("OSType", "Description"))
    return " ".join((attribute(system, "OperatingSystemSection", "osType"), *said)).lower()


def _os(named: str, *, windows: bool) -> GuestOs:
    if not windows:
        return GuestOs.LINUX if _LINUX.search(named) else GuestOs.OTHER
    return next((kind for sign, kind in _SYSTEMS if re.search(sign, named)), GuestOs.OTHER)


def _files(envelope: Element) -> Mapping[str, Element]:
    return {one.get("id", ""): one for one in envelope.iterfind("References/File")}


def _resource(item: Element) -> str:
    """The id in ``ovf:/disk/ID``."""
    return _text(item, "HostResource").rpartition("/")[2]


def _disks(envelope: Element, system: Element, items: list[Element]) -> tuple[Part, ...]:
    """In the order of the description, but for one that VMware is told to boot from."""
    disks = {one.get("diskId", ""): one for one in envelope.iterfind("DiskSection/Disk")}
    controllers = {_text(one, "InstanceID"): one for one in items}
    boot = attribute(system, "BootOrderSection[@type='disk']", "instanceId")
    found = []
    for item in sorted(_of(items, _DISK), key=lambda one: _text(one, "InstanceID") != boot):
        label = words(_resource(item))
        disk = disks.get(_resource(item))
        if disk is None:
            raise unreadable(f"its DiskSection has no disk '{label}', which the machine has")
        capacity = number(disk.get("capacity", ""), f"the capacity of disk {label}")
        found.append(
            Part(
                label=label,
                file=_file(envelope, disk, label),
                size_bytes=capacity * _bytes(disk.get("capacityAllocationUnits", "byte")),
                bus=_bus(controllers.get(_text(item, "Parent"))),
            )
        )
    return tuple(found)


def _file(envelope: Element, disk: Element, label: str) -> str:
    if "parentRef" in disk.attrib:
        raise unreadable(f"disk {label} holds only changes: export the machine without snapshots")
    if "fileRef" not in disk.attrib:
        return ""
    file = _files(envelope).get(disk.attrib["fileRef"])
    if file is None or not file.get("href"):
        raise unreadable(f"its References have no file for disk {label}")
    if "chunkSize" in file.attrib:
        raise unreadable(f"disk {label} is cut into chunks: export it without --chunkSize")
    return unquote(file.attrib["href"])


def _bus(controller: Element | None) -> str:
    if controller is None or _text(controller, "ResourceType") == _IDE:
        return "ide"
    kind = _text(controller, "ResourceSubType").lower()
    for sign, bus in (("ahci", "sata"), ("nvme", "nvme"), ("virtio", "scsi")):
        if sign in kind:
            return bus
    return "pvscsi" if kind == "virtualscsi" else words(kind) or "lsilogic"


def _card(item: Element) -> Card:
    model = _text(item, "ResourceSubType").lower() or "e1000"
    return Card(
        mac=_text(item, "Address"),
        model="virtio" if model.startswith("virtio") else words(model),
        network=words(f"network {_text(item, 'Connection')}"),
    )


def _differences(envelope: Element, system: Element, items: list[Element]) -> Iterator[str]:
    if _of(items, _CARD):
        yield "network cards have other places, so that Linux may name them anew: enp1s0, enp2s0"
    for item in items:
        kind = _text(item, "ResourceType")
        if kind in _LEFT_OUT:
            yield left_out(_LEFT_OUT[kind])
        elif kind in _DRIVES and (file := _files(envelope).get(_resource(item))) is not None:
            yield disc_left_out(file.get("href", ""))
    if keys := [one.get("key", "") for one in system.iterfind("ProductSection/Property")]:
        yield f"the guest is told no OVF properties ({words(', '.join(keys))}): give it user_data"
