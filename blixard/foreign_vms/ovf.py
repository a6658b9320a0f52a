"""Reads a VM in the Open Virtualization Format, as VMware, VirtualBox and oVirt export it."""

from __future__ import annotations

import re
from itertools import chain
from urllib.parse import unquote
from uuid import UUID
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from blixard.foreign_vms import ovirt
from blixard.foreign_vms.machine import (
    ForeignNic,
    Machine,
    MachineFile,
    check_counts,
    description_error,
    limit_differences,
    sanitize,
    uuid_from_smbios_bytes,
)
from blixard.foreign_vms.ovf_differences import differences
from blixard.foreign_vms.ovf_envelope import (
    CPU,
    IDE,
    MEMORY,
    NIC,
    Envelope,
    is_tpm,
    is_version_0_9,
    resource_id,
    resource_type,
)
from blixard.foreign_vms.text import attribute, text_at
from blixard.foreign_vms.virtualbox import VirtualBoxSettings
from blixard.model.errors import BlixardError, invalid
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

_POWER_UNIT = re.compile(r"bytes?(?:\*(2|10)\^(\d{1,2}))?")
_UNITS = {"kilobytes": 1 << 10, "megabytes": 1 << 20, "gigabytes": 1 << 30}
_UNITS |= {"kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30}
_WINDOWS_PATTERNS = (
    (r"srv|server|windows ?20\d\d", GuestOs.WINDOWS_SERVER),
    (r"windows ?11", GuestOs.WINDOWS_11),
    (r"windows ?(9_|9g|10)", GuestOs.WINDOWS_10),  # VMware calls Windows 10 "windows9"
)
_LINUX = re.compile(r"linux|ubuntu|debian|rhel|red ?hat|centos|sles|suse|fedora|photon")
_NO_ADDRESS = 1 << 32
"""The address for an item that specifies none. Such an item sorts last."""


def read(root: Element) -> Machine:
    """Read an <Envelope> element.

    :raises BlixardError: INVALID_ARGUMENT if the VM cannot be imported.
    """
    is_legacy = is_version_0_9(root)
    try:
        return _read_machine(Envelope(root))
    except BlixardError as error:
        if not is_legacy:
            raise
        remedy = "the file is OVF 0.9: export the VM again as OVF 1.0 or later"
        if ovirt.is_export(root):
            remedy = "the file is from an oVirt storage domain: use Export as OVA in oVirt"
        raise invalid(error.field, f"{error.message} ({remedy})") from error


def _read_machine(envelope: Envelope) -> Machine:
    system, config = envelope.system, envelope.config
    disk_items, nic_items = envelope.disk_items(), envelope.items_of_type(NIC)
    check_counts(len(disk_items), len(nic_items))
    virtualbox = VirtualBoxSettings(system)
    os_name = f"{_system_name(system)} {virtualbox.os_type.lower()}"
    windows = re.search(r"\bwin", os_name) is not None
    uefi = config.get("firmware") == "efi" or virtualbox.uefi
    secure = {config.get("bootoptions.efisecurebootenabled"), config.get("uefi.secureboot.enabled")}
    tpm = any(map(is_tpm, envelope.items)) or config.get("vtpm.present") == "true"
    cpu, memory = _required_item(envelope, CPU, "CPUs"), _required_item(envelope, MEMORY, "memory")
    unit = _bytes_per_unit(text_at(memory, "AllocationUnits") or "MB")
    disks, guessed = _read_disks(envelope, disk_items)
    nic_items.sort(key=lambda item: _address(item, "AddressOnParent"))
    vmware_uuid = uuid_from_smbios_bytes(config.get("uuid.bios", ""))
    machine = Machine(
        is_ovf=True,
        name=text_at(system, "Name") or system.get("id", ""),
        description=text_at(system, "AnnotationSection/Annotation"),
        vcpus=envelope.parse_quantity(text_at(cpu, "VirtualQuantity"), "the number of CPUs"),
        memory_mib=envelope.parse_quantity(text_at(memory, "VirtualQuantity"), "the memory") * unit
        >> 20,
        os=_guest_os(os_name, windows=windows),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and "true" in secure,
        tpm=tpm or virtualbox.has_tpm,
        hyperv=windows,
        clock=virtualbox.clock(GuestClock.LOCAL if windows else GuestClock.UTC),
        screen=True,
        disks=disks,
        root_disk_guessed=guessed,
        cards=virtualbox.complete_nics([_read_nic(item) for item in nic_items]),
        smbios_uuid=vmware_uuid or virtualbox.smbios_uuid(),
        smbios_serial=vmware_uuid and _vmware_serial(vmware_uuid),
    )
    if ovirt.is_export(envelope.root):
        machine = ovirt.complete(envelope, machine)
        ovirt.remove_recognized(envelope)
    found = chain(machine.differences, differences(envelope), virtualbox.differences())
    return replace(machine, differences=limit_differences(found))


def _vmware_serial(smbios_uuid: str) -> str:
    """Return the serial number that VMware derives from a guest's UUID."""
    raw = UUID(smbios_uuid).bytes_le
    return f"VMware-{raw[:8].hex(' ')}-{raw[8:].hex(' ')}"


def _required_item(envelope: Envelope, kind: str, label: str) -> Element:
    """Return the last item of a resource type.

    An item for the selected OVF deployment option (such as "small") overrides a general item, and
    `Envelope` sorts such items last.
    """
    matching = envelope.items_of_type(kind)
    if not matching:
        raise description_error(f"its VirtualHardwareSection has no Item for the {label}")
    return matching[-1]


def _bytes_per_unit(unit: str) -> int:
    plain = "".join(unit.lower().split())
    if power := _POWER_UNIT.fullmatch(plain):
        return int(int(power[1] or 1) ** int(power[2] or 0))
    if plain not in _UNITS:
        raise description_error(f"the unit '{sanitize(unit)}' is unknown: write it as byte * 2^20")
    return _UNITS[plain]


def _system_name(system: Element) -> str:
    texts = (
        text_at(system, f"OperatingSystemSection/{name}") for name in ("OSType", "Description")
    )
    return " ".join((attribute(system, "OperatingSystemSection", "osType"), *texts)).lower()


def _guest_os(system_name: str, *, windows: bool) -> GuestOs:
    if not windows:
        return GuestOs.LINUX if _LINUX.search(system_name) else GuestOs.OTHER
    return next(
        (kind for marker, kind in _WINDOWS_PATTERNS if re.search(marker, system_name)),
        GuestOs.OTHER,
    )


def _address(item: Element | None, *tags: str) -> int:
    """Return the first numeric value among the fields `tags`, or `_NO_ADDRESS` if there is none."""
    for tag in tags:
        text = "" if item is None else text_at(item, tag)
        if re.fullmatch(r"[0-9]{1,9}", text):
            return int(text)
    return _NO_ADDRESS


def _read_disks(envelope: Envelope, items: list[Element]) -> tuple[tuple[MachineFile, ...], bool]:
    """Return the disks with the boot disk first, and whether the boot disk is a guess.

    The order is by controller type, controller number and address on the controller. OVF defines no
    order for controller types, so the types keep the order in which they first appear in `items`.
    """
    by_id = {text_at(item, "InstanceID"): item for item in envelope.items}
    by_id.pop("", None)
    controllers = {item: by_id.get(text_at(item, "Parent")) for item in items}
    types = list(dict.fromkeys(map(_controller_type, controllers.values())))
    boot_id = attribute(envelope.system, "BootOrderSection[@type='disk']", "instanceId")
    boot_address = envelope.config.get("bios.hddorder", "").partition(",")[0].strip()

    def location(item: Element) -> tuple[str, int, int]:
        controller = controllers[item]
        number = _address(controller, "Address", "BusNumber")
        return _controller_type(controller), number, _address(item, "AddressOnParent")

    def is_boot_disk(item: Element) -> bool:
        if boot_id:
            return text_at(item, "InstanceID") == boot_id
        return "{}{}:{}".format(*location(item)) == boot_address

    def rank(item: Element) -> tuple[bool, int, int, int, int]:
        kind, number, address = location(item)
        instance = _address(controllers[item], "InstanceID")
        return not is_boot_disk(item), types.index(kind), number, instance, address

    listed = sorted(items, key=lambda item: text_at(item, "InstanceID") != boot_id)
    disks = tuple(
        _read_disk(envelope, item, _bus(controllers[item]), listed.index(item))
        for item in sorted(items, key=rank)
    )
    return disks, len(types) > 1 and not any(map(is_boot_disk, items))


def _read_disk(envelope: Envelope, item: Element, bus: str, position: int) -> MachineFile:
    label = sanitize(resource_id(item))
    disk = envelope.disks.get(resource_id(item))
    if disk is None:
        raise description_error(f"its DiskSection has no entry for the VM's disk '{label}'")
    capacity = envelope.parse_quantity(disk.get("capacity", ""), f"the capacity of disk {label}")
    file = _disk_file(envelope, disk, label)
    href = "" if file is None else file.attrib["href"]
    compressed = file is not None and file.get("compression", "identity") != "identity"
    raw = re.search(r"\braw$", disk.get("format", ""), re.IGNORECASE) and not compressed
    return MachineFile(
        label=label,
        file=unquote(href),
        format="raw" if raw else "",
        size_bytes=capacity * _bytes_per_unit(disk.get("capacityAllocationUnits", "byte")),
        bus=bus,
        position=position,
        href=href,
    )


def _disk_file(envelope: Envelope, disk: Element, label: str) -> Element | None:
    """Return a disk's <File> element, or None for a disk that starts empty."""
    if disk.get("parentRef"):
        raise description_error(f"disk {label} is a delta disk: export the VM without snapshots")
    if not disk.get("fileRef", "").strip():
        return None
    file = envelope.files.get(disk.attrib["fileRef"])
    if file is None or not file.get("href"):
        raise description_error(f"its References have no file for disk {label}")
    if "chunkSize" in file.attrib:
        raise description_error(f"disk {label} is split into chunks: export it without --chunkSize")
    return file


def _controller_type(controller: Element | None) -> str:
    """Return ide, scsi, sata or nvme, as in VMware's device names."""
    bus = _bus(controller)
    return bus if bus in {"ide", "sata", "nvme"} else "scsi"


def _bus(controller: Element | None) -> str:
    if controller is None or resource_type(controller) == IDE:
        return "ide"
    kind = text_at(controller, "ResourceSubType").lower()
    for marker, bus in (("ahci", "sata"), ("nvme", "nvme"), ("virtio", "scsi")):
        if marker in kind:
            return bus
    return "pvscsi" if kind == "virtualscsi" else sanitize(kind) or "lsilogic"


def _read_nic(item: Element) -> ForeignNic:
    model = text_at(item, "ResourceSubType").lower() or "e1000"
    at_power_on = (
        text_at(item, "AutomaticAllocation"),
        attribute(item, "Config[@key='connectable.startConnected']", "value"),
    )
    slot = attribute(item, "Config[@key='slotInfo.pciSlotNumber']", "value")
    return ForeignNic(
        mac=text_at(item, "Address"),
        model="virtio" if model.startswith("virtio") else sanitize(model),
        network=sanitize(f"network {text_at(item, 'Connection')}"),
        connected=not any(value.lower() in {"false", "0"} for value in at_power_on),
        guest_name=f"ens{sanitize(slot)}" if slot.isdecimal() else "",
    )
