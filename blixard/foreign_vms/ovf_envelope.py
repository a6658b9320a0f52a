"""Indexes the elements of an OVF envelope, so that references can be resolved without a search.

The envelope must contain exactly one virtual system.

Sources: DMTF DSP0243 (OVF), and CIM_ResourceAllocationSettingData for the types of resources.
"""

from __future__ import annotations

import re
from xml.etree.ElementTree import Element

from blixard.foreign_vms.machine import description_error, parse_number, sanitize
from blixard.foreign_vms.text import text_at

CPU, MEMORY, IDE, SCSI, NIC = "3", "4", "5", "6", "10"
DISK, STORAGE, LOGICAL_DISK = "17", "20", "31"
DRIVES = frozenset({"14", "15", "16"})
ITEMS = frozenset({"Item", "StorageItem", "EthernetPortItem"})

_TPM = re.compile(r"(?<![a-z])v?tpm|trusted platform module", re.IGNORECASE)
_OTHER_DEVICES = frozenset({"", "0", "1", "34"})
"""The resource types that exporters use when CIM defines no type for a device."""


class Envelope:
    """An indexed OVF envelope.

    :raises BlixardError: INVALID_ARGUMENT unless there is exactly one virtual system.
    """

    def __init__(self, root: Element) -> None:
        _upgrade_0_9(root)
        systems = list(root.iter("VirtualSystem"))
        if not systems:
            raise description_error("it has no VirtualSystem, so it describes no VM")
        if len(systems) > 1:
            raise description_error(f"it describes {len(systems)} VMs: export one VM at a time")
        self.root, self.system = root, systems[0]
        self.files = {file.get("id", ""): file for file in root.iterfind("References/File")}
        self.disks = {disk.get("diskId", ""): disk for disk in root.iterfind("DiskSection/Disk")}
        options = root.findall("DeploymentOptionSection/Configuration")
        default = [option for option in options if option.get("default") in {"true", "1"}]
        self.deployment_option = (default or options)[0].get("id", "") if options else ""
        self.hardware = list(next(self.system.iterfind("VirtualHardwareSection"), ()))
        items = [
            item
            for item in self.hardware
            if item.tag in ITEMS
            and item.get("bound", "normal") == "normal"
            and self._is_in_deployment_option(item)
        ]
        self.items = sorted(items, key=lambda item: "configuration" in item.attrib)
        """The devices of the default deployment option; option-specific items come last."""
        self.config = {
            entry.get("key", "").lower(): entry.get("value", "").lower()
            for entry in self.hardware
            if "key" in entry.attrib
        }
        """VMware's Config and ExtraConfig entries, in lower case."""
        self._properties = self._property_values()

    def items_of_type(self, kind: str) -> list[Element]:
        """Return the items of a resource type."""
        return [item for item in self.items if resource_type(item) == kind]

    def disk_items(self) -> list[Element]:
        """Return the items that are hard disks, in the order of the description."""
        logical = [
            item for item in self.items_of_type(LOGICAL_DISK) if resource_id(item) in self.disks
        ]
        return [*self.items_of_type(DISK), *logical]

    def parse_quantity(self, text: str, label: str) -> int:
        """Parse an integer. For a ``${key}`` reference, use that property's default value."""
        text = text.strip()
        if text.startswith("${") and text.endswith("}"):
            if not self._properties.get(text[2:-1]):
                raise description_error(
                    f"{label} refers to the property {sanitize(text)}, which has no default value: "
                    "replace the reference with a number"
                )
            text = self._properties[text[2:-1]]
        return parse_number(text, label)

    def _is_in_deployment_option(self, element: Element) -> bool:
        options = element.get("configuration")
        return options is None or self.deployment_option in options.split()

    def _property_values(self) -> dict[str, str]:
        values = {}
        for section in self.root.iter("ProductSection"):
            # Truncate the prefix and suffix, because they are copied into every key of the section.
            prefix, suffix = section.get("class", "")[:256], section.get("instance", "")[:256]
            for entry in section.iterfind("Property"):
                chosen = filter(self._is_in_deployment_option, entry.iterfind("Value"))
                value = next(chosen, entry).get("value", entry.get("defaultValue", ""))
                key = entry.get("key", "")
                values[key] = values[".".join(filter(None, (prefix, key, suffix)))] = value
        return values


def resource_type(item: Element) -> str:
    """Return an item's CIM resource type.

    Return '' for an NVDIMM, so that it is not mistaken for RAM or for a disk controller.
    """
    kind = text_at(item, "ResourceType")
    nvdimm = kind != DISK and "nvdimm" in text_at(item, "ResourceSubType").lower()
    return "" if nvdimm else kind


def resource_id(item: Element) -> str:
    """Return the ID in ``ovf:/disk/ID`` or ``ovf:/file/ID``."""
    return text_at(item, "HostResource").rpartition("/")[2]


def is_tpm(item: Element) -> bool:
    """Return whether an item is a TPM. Exporters do not agree on a resource type for it."""
    tags = ["ResourceSubType"]
    if resource_type(item) in _OTHER_DEVICES:
        tags += ["OtherResourceType", "ElementName", "Caption", "Type", "Device"]
    return any(_TPM.search(text_at(item, tag)) for tag in tags)


def is_version_0_9(root: Element) -> bool:
    """Return whether the envelope predates OVF 1.0. Call before `Envelope` modifies `root`."""
    return root.get("version") == "0.9" or root.find("Content") is not None


def _upgrade_0_9(root: Element) -> None:
    """Rename OVF 0.9 elements to their OVF 1.0 names, in place.

    For example, OVF 0.9 writes ``<Section xsi:type="ovf:DiskSection_Type">`` for ``<DiskSection>``.
    """
    for element in root.iter():
        if element.tag in {"Content", "Section"} and element.get("type", "").endswith("_Type"):
            element.tag = element.attrib.pop("type").rpartition(":")[2].removesuffix("_Type")[:256]
        elif element.tag == "InstanceId":
            element.tag = "InstanceID"
