"""Reads the extensions in an OVF from oVirt or Red Hat Virtualization (RHV).

oVirt writes no disk controllers, and keeps the boot disk, the buses, the firmware and the MAC
addresses in its own elements. Source: OvfWriter and OvfOvaWriter in ovirt-engine.
"""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from blixard.foreign_vms.machine import (
    CHIPSET_DIFFERENCE,
    ForeignNic,
    Machine,
    MachineFile,
    parse_uuid,
    sanitize,
)
from blixard.foreign_vms.ovf_envelope import NIC, Envelope, resource_id, resource_type
from blixard.foreign_vms.text import text_at
from blixard.model.vm import Firmware

# The exporter writes the BiosType numbers of oVirt 4.3, although later engines count from 1.
_I440FX_BIOS, _Q35_BIOS, _Q35_UEFI, _Q35_SECURE_BOOT = "0", "1", "2", "3"
_SERIAL_IS_VM_ID, _SERIAL_IS_CUSTOM = "1", "2"
_BUSES = {"virtio_scsi": "scsi", "": "ide"}
_NIC_MODELS = {
    "0": "virtio",  # offered rtl8139 until the guest had the virtio driver
    "1": "rtl8139",
    "2": "e1000",
    "3": "virtio",
    "5": "PCI passthrough",
    "6": "e1000e",
}
_BUILT_IN_DEVICES = frozenset({"balloon", "channel", "console", "controller", "rng", "video"})
"""The types of the devices for which every Blixard VM has an equivalent."""
# These elements are imported, or are only the engine's bookkeeping.
_SYSTEM_TAGS = frozenset({
    "BiosType", "BootTime", "ClusterCompatibilityVersion", "Comment", "CreatedByUserId",
    "CreationDate", "CustomSerialNumber", "Description", "Downtime", "ExportDate", "Generation",
    "IsInitilized", "Origin", "OriginalTemplateId", "OriginalTemplateName", "SerialNumberPolicy",
    "StopTime", "TemplateId", "VmType", "app_list", "quota_id",
})  # fmt: skip
_ITEM_TAGS = frozenset({
    "Alias", "ApplicationList", "BootOrder", "CreationDate", "Device", "IsPlugged", "IsReadOnly",
    "LastModified", "Linked", "MACAddress", "Name", "OtherResourceType", "StorageId",
    "StoragePoolId", "Template", "Type", "last_modified_date", "speed",
})  # fmt: skip


def is_export(root: Element) -> bool:
    """Return whether oVirt wrote an envelope."""
    return root.find("*/Disk[@disk-interface]") is not None


def complete(envelope: Envelope, machine: Machine) -> Machine:
    """Return `machine`, which was read as standard OVF, with oVirt's settings applied."""
    system = envelope.system
    bios_type = text_at(system, "BiosType")
    items = {sanitize(resource_id(item)): item for item in envelope.disk_items()}
    bootable = {
        sanitize(name) for name, disk in envelope.disks.items() if disk.get("boot") == "true"
    }
    disks = sorted(machine.disks, key=lambda disk: disk.label not in bootable)
    # A template's ID was never the UUID of a guest.
    vm_id = "" if system.find("TemplateType") is not None else parse_uuid(system.get("id", ""))
    serials = {_SERIAL_IS_VM_ID: vm_id, _SERIAL_IS_CUSTOM: text_at(system, "CustomSerialNumber")}
    notes = (text_at(system, "Description"), text_at(system, "Comment"))
    completed = replace(
        machine,
        description=": ".join(filter(None, notes)) or machine.description,
        firmware=Firmware.UEFI if bios_type in {_Q35_UEFI, _Q35_SECURE_BOOT} else Firmware.BIOS,
        secure_boot=bios_type == _Q35_SECURE_BOOT,
        disks=tuple(_complete_disk(envelope, items[disk.label], disk) for disk in disks),
        root_disk_guessed=len(disks) > 1 and disks[0].label not in bootable,
        cards=tuple(map(_read_nic, envelope.items_of_type(NIC))),
        smbios_uuid=vm_id,
        smbios_serial=serials.get(text_at(system, "SerialNumberPolicy"), ""),
    )
    return replace(completed, differences=tuple(_differences(envelope, completed)))


def remove_recognized(envelope: Envelope) -> None:
    """Remove the extensions that need no warning, so that only the other ones are reported."""
    envelope.system[:] = [
        child for child in envelope.system if child.tag not in _SYSTEM_TAGS and not _is_off(child)
    ]
    envelope.items = [item for item in envelope.items if not _needs_no_warning(item)]
    for item in envelope.items:
        if resource_type(item) != "0":
            item[:] = [child for child in item if child.tag not in _ITEM_TAGS]


def _is_off(setting: Element) -> bool:
    return not (len(setting) or setting.attrib) and (setting.text or "").strip() in {"", "false"}


def _needs_no_warning(item: Element) -> bool:
    return text_at(item, "Type") in _BUILT_IN_DEVICES or text_at(item, "UsbPolicy") == "DISABLED"


def _complete_disk(envelope: Envelope, item: Element, disk: MachineFile) -> MachineFile:
    interface = sanitize(envelope.disks[resource_id(item)].get("disk-interface", "")).lower()
    read_only = text_at(item, "IsReadOnly") == "true"
    return replace(disk, bus=_BUSES.get(interface, interface), read_only=read_only)


def _read_nic(item: Element) -> ForeignNic:
    model, network = text_at(item, "ResourceSubType"), text_at(item, "Connection")
    return ForeignNic(
        mac=text_at(item, "MACAddress"),
        model=_NIC_MODELS.get(model or "3", sanitize(f"type {model}")),
        network=sanitize(f"network {network}") if network else "no network",
        connected="false" not in {text_at(item, "Linked"), text_at(item, "IsPlugged")},
    )


def _differences(envelope: Envelope, machine: Machine) -> Iterator[str]:
    bios_type = text_at(envelope.system, "BiosType")
    if bios_type == _I440FX_BIOS:
        yield CHIPSET_DIFFERENCE
    elif bios_type not in {_Q35_BIOS, _Q35_UEFI, _Q35_SECURE_BOOT}:
        yield (
            "the export does not name the firmware, so BIOS is assumed: set firmware to uefi if "
            "the oVirt cluster used UEFI"
        )
    if machine.smbios_uuid and not machine.smbios_serial:
        yield (
            "the serial number came from the oVirt host or cluster, and is not in the export: set "
            "smbios_serial if a licence depends on it"
        )
    for item in envelope.disk_items():
        if text_at(item, "IsPlugged") == "false":
            yield f"disk {sanitize(resource_id(item))} was deactivated, but is now attached"
