"""Writes the VM generation ID and the SMBIOS identity in domain XML. No I/O.

Both UUIDs are QEMU arguments. libvirt requires the SMBIOS UUID to equal the domain's UUID, and
replaces a ``<genid>`` with random values. See docs/design/guest-hardware.md#guest-identity.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement, register_namespace

from blixard.hypervisor.contract.backend import Domain
from blixard.model.hardware import QEMU_GENERATION_ID, QEMU_SMBIOS_UUID

_NAMESPACE = "http://libvirt.org/schemas/domain/qemu/1.0"
_COMMAND_LINE, _ARGUMENT = f"{{{_NAMESPACE}}}commandline", f"{{{_NAMESPACE}}}arg"

register_namespace("qemu", _NAMESPACE)


def add_identity(root: Element, domain: Domain) -> None:
    """Add the identifiers that the domain has. Call this after ``<os>`` has been added."""
    if domain.smbios_serial:
        system = SubElement(SubElement(root, "sysinfo", type="smbios"), "system")
        SubElement(system, "entry", name="serial").text = domain.smbios_serial
        SubElement(root.findall("os")[0], "smbios", mode="sysinfo")
    if domain.smbios_uuid:
        add_qemu_option(root, "-smbios", QEMU_SMBIOS_UUID + domain.smbios_uuid)
    if domain.generation_uuid:
        add_qemu_option(root, "-device", QEMU_GENERATION_ID + domain.generation_uuid)


def add_qemu_option(root: Element, option: str, value: str) -> bool:
    """Add an option to QEMU's command line. Return False if the definition already has it."""
    command_line = root.find(_COMMAND_LINE)
    if command_line is None:
        command_line = SubElement(root, _COMMAND_LINE)
    if any(argument.get("value") == value for argument in command_line):
        return False
    command_line.extend(Element(_ARGUMENT, value=text) for text in (option, value))
    return True


def replace_generation_id(definition: Element, generation_uuid: str) -> bool:
    """Replace a definition's generation ID. Return whether the definition has that device."""
    for argument in definition.iterfind(f"{_COMMAND_LINE}/{_ARGUMENT}"):
        if argument.get("value", "").startswith(QEMU_GENERATION_ID):
            argument.set("value", QEMU_GENERATION_ID + generation_uuid)
            return True
    return False
